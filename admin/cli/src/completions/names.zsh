#compdef milena

# Names of topics and groups, as the cluster has them that the line is for.
_milena_names() {
    # $words has lost the options before the command by now. The dot stands for the cursor.
    local line="$LBUFFER."
    local -a typed=(${(Q)${(z)line}})
    compadd -- ${(f)"$(milena completions zsh -- ${typed[(R)(*/|)milena,-2]} 2> /dev/null)"} || _default
}

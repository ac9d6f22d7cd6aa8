#compdef milena

# Names of topics and groups, as the cluster has them that the line is for.
_milena_names() {
    [[ $PREFIX == -* ]] && return
    local -a typed=("${(@Q)words[1,CURRENT-1]}")
    compadd -- ${(f)"$(milena completions zsh -- "${typed[@]}" 2> /dev/null)"}
}

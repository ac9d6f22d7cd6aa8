#compdef milena

# Completes topic and group names from the cluster that the command line selects.
_milena_names() {
    [[ $PREFIX == -* ]] && return
    local -a typed=("${(@Q)words[1,CURRENT-1]}")
    compadd -- ${(f)"$(milena completions zsh -- "${typed[@]}" 2> /dev/null)"}
}

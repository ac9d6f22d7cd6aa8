
# Completes topic and group names from the cluster that the command line selects.
_milena_with_names() {
    _milena "$@"
    local typed word name names=() other
    # COMP_WORDS splits HOST:PORT, so split COMP_LINE instead. The dot marks the cursor, so that there is
    # always a last word.
    read -a typed <<< "${COMP_LINE:0:COMP_POINT}."
    word=${typed[${#typed[@]} - 1]%.}
    unset "typed[${#typed[@]} - 1]"
    [[ $word == -* ]] && return
    typed=("${typed[@]//[\"\']/}")
    # Group names are untrusted input: compare and quote them, and never expand them as compgen -W does.
    while IFS= read -r name; do
        [[ $name == "$word"* ]] || continue
        # Bash replaces only what follows the last colon or equals sign.
        printf -v name %q "${name#"${word%"${word##*[:=]}"}"}"
        names+=("$name")
    done < <(milena completions bash -- "${typed[@]/#\~\//$HOME/}" 2> /dev/null)
    ((${#names[@]})) || return 0
    for other in "${COMPREPLY[@]}"; do
        # Keep subcommands. Drop options, placeholders and file names.
        [[ $other == [a-z]* && ! -e $other ]] && names+=("$other")
    done
    COMPREPLY=("${names[@]}")
}
complete -F _milena_with_names -o bashdefault -o default milena

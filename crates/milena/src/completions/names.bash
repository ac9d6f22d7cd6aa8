
# Names of topics and groups, as the cluster has them that the line is for.
_milena_with_names() {
    _milena "$@"
    local typed word name names=() other
    # COMP_WORDS splits HOST:PORT. The dot stands for the cursor, so that there is a last word.
    read -a typed <<< "${COMP_LINE:0:COMP_POINT}."
    word=${typed[${#typed[@]} - 1]%.}
    unset "typed[${#typed[@]} - 1]"
    [[ $word == -* ]] && return
    typed=("${typed[@]//[\"\']/}")
    # Strangers choose the names of groups: they are compared and quoted, never expanded as by compgen -W.
    while IFS= read -r name; do
        [[ $name == "$word"* ]] || continue
        # Bash replaces only what follows the last colon or equals sign.
        printf -v name %q "${name#"${word%"${word##*[:=]}"}"}"
        names+=("$name")
    done < <(milena completions bash -- "${typed[@]/#\~\//$HOME/}" 2> /dev/null)
    ((${#names[@]})) || return 0
    for other in "${COMPREPLY[@]}"; do
        # Commands stay among them; options, placeholders and files go.
        [[ $other == [a-z]* && ! -e $other ]] && names+=("$other")
    done
    COMPREPLY=("${names[@]}")
}
complete -F _milena_with_names -o bashdefault -o default milena

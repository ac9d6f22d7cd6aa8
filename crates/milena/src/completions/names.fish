
# Completes topic and group names from the cluster that the command line selects.
function __milena_names
    milena completions fish -- (commandline -opc) 2> /dev/null
end
complete -c milena -a "(__milena_names)"
complete -c milena -n "__fish_seen_subcommand_from reset" -l topic -x -a "(__milena_names)"

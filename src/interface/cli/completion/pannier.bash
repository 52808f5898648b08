# shellcheck shell=bash
_pannier() {
    local word
    COMPREPLY=()
    while IFS=$'\t' read -r word _; do
        # A name may contain characters that the shell would interpret.
        printf -v word %q "$word"
        COMPREPLY+=("$word")
    done < <("$1" --complete-line "${COMP_WORDS[@]:0:COMP_CWORD}" "$2" 2>/dev/null)
}

complete -F _pannier -o bashdefault -o default pannier

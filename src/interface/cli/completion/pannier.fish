function __pannier_complete
    set -l before (commandline -opc)
    set -l word (commandline -ct)
    set -l found ($before[1] --complete-line $before "$word" 2>/dev/null)
    if set -q found[1]
        printf '%s\n' $found
    else
        __fish_complete_path "$word"
    end
end

complete -c pannier -f -a '(__pannier_complete)'

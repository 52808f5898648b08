# shellcheck shell=sh
# Gives a new mount namespace an empty /run. On many machines, resolv.conf is a link into it.
if [ -L /etc/resolv.conf ] && [ -e /etc/resolv.conf ]; then
    resolver_file=$(realpath /etc/resolv.conf) resolver=$(cat /etc/resolv.conf)
fi
mount -n -t tmpfs -o mode=755 tmpfs /run
case ${resolver_file:-} in /run/*)
    mkdir -p "${resolver_file%/*}"
    echo "$resolver" >"$resolver_file" ;;
esac

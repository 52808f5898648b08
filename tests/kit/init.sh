# shellcheck shell=bash
# The first process of a machine. It reaps orphans, and sends each signal that standard input names to all processes of the machine.
# It ends with standard input, and the kernel then kills the others.
[ $$ = 1 ] || exit 1
echo "$1" >/proc/sys/kernel/hostname
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount -n --bind /run/boot_id /proc/sys/kernel/random/boot_id
echo
while read -r signal; do
    kill -s "$signal" -- -1 2>/dev/null || true
    echo
done

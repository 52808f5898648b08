#!/bin/sh
# Serves its release, and appends numbered records to its volume. It acknowledges each record after its sync.
set -e
trap exit TERM
echo "$RELEASE" >/tmp/release
httpd -p 8080 -h /tmp

read -r writer </proc/sys/kernel/random/uuid
: >>/volume/records
number=$(busybox wc -l </volume/records)
while true; do
    number=$((number + 1))
    echo "$number $writer" >>/volume/records
    busybox sync /volume/records
    echo "$number $writer" >>/test/acknowledged
    sleep 0.2
done

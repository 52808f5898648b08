#!/bin/sh
# Reports its own release and that of the service db.
trap exit TERM
while true; do
    echo "$RELEASE $(busybox timeout 5 wget -qO- db:8080/release)" >>/test/releases
    sleep 0.5
done

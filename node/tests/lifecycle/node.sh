#!/bin/sh
# Starts a node or an archiver with a log file and a wall clock of its own. It is run through a link
# in a seed's directory.
dir=${0%/*} name=archiver previous=
for argument; do
    [ "$previous" = --name ] && name=$argument
    previous=$argument
done
if [ -e "$dir/faketime.so" ]; then
    export LD_PRELOAD="$dir/faketime.so" FAKETIME_TIMESTAMP_FILE="$dir/$name.clock"
    export FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1
fi
exec "$dir/standby-node" "$@" 2>>"$dir/$name.log"

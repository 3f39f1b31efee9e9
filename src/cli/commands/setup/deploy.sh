#!/bin/sh
# Runs `quorate deploy` for this folder, without its changes of members and tenants. Written by `quorate setup`.
admin=$(CDPATH='' cd -P -- "$(dirname -- "$0")" && pwd) || exit
exec quorate deploy --folder "$admin" --machines-only "$@"

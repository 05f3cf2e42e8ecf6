#!/bin/sh
# Runs a command as the user `nobody`, for a CI that is root: sh scripts/as-user.sh .venv/bin/pytest …
# In a mount namespace of its own, that user gets what a desktop's has: /dev/fuse, the checkout and its Python.
set -eu
[ "$(id -u)" = 0 ] || exec "$@"
if [ "$1" != --in-namespace ]; then
    work=$(mktemp -d)
    trap 'rmdir "$work"' EXIT
    unshare --mount sh "$0" --in-namespace "$work" "$@"
    exit
fi
work=$2
shift 2
mount -t tmpfs -o mode=755 user "$work"
mknod -m 666 "$work/fuse" c 10 229
mount --bind "$work/fuse" /dev/fuse

# Of root's home, only these two folders are shown.
mkdir "$work/root"
for folder in "$PWD" "$(.venv/bin/python -c 'import sys; print(sys.base_prefix)')"; do
    case $folder in /root/*)
        mkdir -p "$work$folder"
        mount --bind "$folder" "$work$folder"
    esac
done
mount --rbind "$work/root" /root

install -d -o nobody "$work/home"
export HOME="$work/home" TMPDIR="$work/home" USER=nobody LOGNAME=nobody PYTHONPYCACHEPREFIX="$work/home/compiled"
export PYTEST_ADDOPTS="-o cache_dir=$work/home/cache ${PYTEST_ADDOPTS:-}"
unset PYTHONDONTWRITEBYTECODE
exec setpriv --reuid=65534 --regid=65534 --clear-groups -- "$@"

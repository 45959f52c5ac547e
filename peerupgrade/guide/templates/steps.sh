#!/bin/sh
# Builds and installs releases, for `peerupgrade guide start-hosts`. Change the lines marked CHANGE.
# Each release has a folder in /opt/myapp/releases, and the link /opt/myapp/current names one.
set -eu
repository=https://git.example.org/shop.git # CHANGE
first=1.0.0                                 # CHANGE: the release that a new host begins with

version=${2:-$first}
version=${version#v} # 1.0.0 and v1.0.0 are one release, and a step may get either spelling
release=/opt/myapp/releases/$version
export HOME=/opt/myapp # the unit hides /home, about which git would complain

fetch() { # puts the code into the new folder $release
    tag=v$version # CHANGE if your tags have no v
    git -c advice.detachedHead=false clone --quiet --depth 1 --branch "$tag" "$repository" "$release"
}

build() { # runs in that folder
    python3 -m venv .venv
    .venv/bin/pip install --quiet --no-cache-dir gunicorn -r requirements.txt # CHANGE if needed
}

clean_up() { # keeps the release that runs, and the four others that were used or built last
    [ ! -e /opt/myapp/current ] || touch /opt/myapp/current/.
    cd /opt/myapp/releases
    ls -t | tail -n +6 | while read -r old; do
        rm -f "$old/.complete" # first, so that a half-removed release is never installed
        rm -rf "$old"
    done
}

case $1 in
installed)
    current=$(readlink -v /opt/myapp/current)
    echo "${current##*/}"
    ;;
prepare)
    if [ ! -e "$release/.complete" ]; then
        rm -rf "$release"
        trap '[ -e "$release/.complete" ] || rm -rf "$release"' EXIT # or it would count as a release
        fetch
        cd "$release"
        build
        touch .complete
    fi
    touch "$release"
    clean_up
    ;;
install)
    [ -e "$release/.complete" ] || { echo "$release has not been built" >&2 && exit 1; }
    touch "$release"
    ln -sfn "releases/$version" /opt/myapp/current
    ;;
setup) # install-on-hosts runs this as root, before it starts the agent
    [ ! -e /opt/myapp/current ] || exit 0
    install -d -o peerupgrade /opt/myapp
    cd /opt/myapp
    runuser -u peerupgrade -- sh -c "mkdir -p releases && sh $0 prepare && sh $0 install"
    ;;
*)
    echo "give installed, prepare, install or setup" >&2
    exit 2
    ;;
esac

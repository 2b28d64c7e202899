# shellcheck shell=bash
# Finds the programs and libraries that this machine lacks, all at once. scripts/bootstrap sources this file and calls
# `require_prerequisites`. It defines `say`, `have`, `wants` and `rocksdb_is_missing`, and works in the root of the checkout.

# Adds a package to `packages`. The arguments are its names for apt-get, dnf and brew, where `-` means that there is none.
need() {
    local names=-
    case $manager in
        apt-get) names=$1 ;;
        dnf) names=$2 ;;
        brew) names=$3 ;;
    esac
    if [[ $names == - ]]; then
        advise "install what Debian calls $1"
    elif [[ "$packages " != *" $names "* ]]; then
        packages+=" $names"
    fi
}

# Adds a step that no package manager can take to `advice`.
advise() { advice+=$'\n'"  - $1"; }

# Sets `packages`, `advice`, and `optional` for the packages that only save time.
find_missing() {
    packages='' advice='' optional=''
    find_missing_for_builds
    find_missing_for_the_gate
    find_missing_for_suites
}

find_missing_for_builds() {
    local rust curl=7.76
    rust=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
    if ! have cargo || ! is_at_least "$rust" rustc --version; then
        if have rustup; then
            advise "install Rust $rust: run \`rustup toolchain install\` in $PWD"
        elif [[ -f ~/.cargo/env ]]; then
            advise "put Rust on your PATH: run \`source ~/.cargo/env\`"
        else
            advise "install Rust $rust with rustup, from https://rustup.rs"
        fi
    elif wants lints && ! { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1; then
        advise "run \`rustup component add rustfmt clippy\` in $PWD"
    fi
    if [[ $system == Darwin ]]; then
        # Without these tools, `cc` and `git` exist too, but only open a dialog.
        xcode-select --print-path >/dev/null 2>&1 || advise "install the compilers: run \`xcode-select --install\`"
    else
        have cc c++ make || need build-essential 'gcc-c++ make' -
        # The Rust bindings of RocksDB are generated with libclang.
        has_libclang || need clang clang-devel -
    fi
    have git || need git git git
    # cluster.sh needs its option `--fail-with-body`.
    if is_too_old $curl curl curl; then
        advise "install curl $curl or later, from https://curl.se"
    else
        have curl || need curl curl curl
    fi
    # The Kafka client uses OpenSSL for TLS and SCRAM.
    have pkg-config || need pkg-config pkgconf-pkg-config pkgconf
    pkg-config --exists openssl 2>/dev/null || need libssl-dev openssl-devel openssl@3
    # It downloads the RocksDB library, Kafka and the Java SDK.
    if ! have mvn; then
        if wants java java-lints kafka; then need maven maven maven; elif rocksdb_is_missing; then optional=' maven'; fi
    fi
}

find_missing_for_the_gate() {
    if wants ui browser typescript recipes cli stores streams peer; then
        if is_too_old 26.0 node nodejs; then
            advise "install Node.js 26 or later, from https://nodejs.org"
        elif ! have node npm; then
            need 'nodejs npm' 'nodejs npm' node
        fi
    fi
    if wants tools python recipes deploy stores fuzz && ! find_python >/dev/null; then
        if is_too_old 3.15 python3 python3; then
            advise "install Python 3.15 or later, from https://www.python.org"
        else
            need python3-venv python3 python
        fi
    fi
    if wants tools; then
        [[ -e .git ]] || advise "work in a clone of git, because the checks read its list of files"
        have shellcheck || need shellcheck ShellCheck shellcheck
        # Tests run these programs. The `kill` of the shell does not serve them.
        have openssl || need openssl openssl openssl@3
        { type -P kill >/dev/null && have ps; } || need procps procps-ng -
    fi
    if wants browser && ! scripts/find-browser >/dev/null 2>&1; then
        if [[ -n ${CHROMIUM:-} ]]; then
            advise "correct or unset the variable CHROMIUM: '$CHROMIUM' does not start"
        elif have chromium || have chromium-browser; then
            advise "Chromium does not start, as on Ubuntu without snaps: install Google Chrome, or set CHROMIUM to another one"
        else
            need chromium chromium google-chrome
        fi
    fi
    # It checks the unit file.
    ! wants deploy || [[ $system != Linux ]] || have systemd-analyze || need systemd systemd -
    # It shows tests the syncs of their process.
    ! wants strace || [[ $system != Linux ]] || have strace || need strace strace -
}

find_missing_for_suites() {
    ! wants java java-lints kafka || is_at_least 25.0 java_version || advise "install a JDK 25 or later, from https://adoptium.net"
    ! wants go || is_at_least 1.27 go version || advise "install Go 1.27 or later, from https://go.dev"
    # The tests of the SDKs run it.
    ! wants python || have timeout || need coreutils coreutils coreutils
    # The commands of docs/guide/moving-from-restate.md use it.
    ! wants peer || have jq || need jq jq jq
    # Network namespaces with firewalls and slow links, wrong clocks and small disks.
    ! wants faults offline || have ip || need iproute2 iproute -
    ! wants faults || have_daemon nft || need nftables nftables -
    ! wants faults || have wirefilter vde_plug dpipe || need 'vde2 vde-wirefilter' - -
    ! wants faults || compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' >/dev/null || need faketime - -
    ! wants faults || have_daemon mkfs.ext4 || need e2fsprogs e2fsprogs -
    ! wants proxies || have_daemon nginx || need nginx-light nginx nginx
    ! wants proxies || have_daemon haproxy || need haproxy haproxy haproxy
    ! wants postgres || have initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null ||
        need postgresql postgresql-server postgresql
    ! wants prometheus || have prometheus || need prometheus prometheus prometheus
    ! wants conda || have micromamba || advise "install micromamba, from https://mamba.readthedocs.io"
}

# The first release of a JDK has no minor version.
java_version() { echo "$(javac -version).0"; }

# Only root has this folder in its PATH.
have_daemon() { have "$1" || [[ -x /usr/sbin/$1 ]]; }

# Reports whether a command prints at least some version, as in `is_at_least 3.11 python3 --version`.
is_at_least() {
    local major=${1%.*} minor=${1#*.} version='([0-9]+)\.([0-9]+)'
    shift
    [[ $("$@" 2>/dev/null) =~ $version ]] || return 1
    ((BASH_REMATCH[1] > major || (BASH_REMATCH[1] == major && BASH_REMATCH[2] >= minor)))
}

# Reports whether a program is below a version, or would be if apt-get installed its package.
is_too_old() {
    local version=$1 program=$2 package=$3 found=''
    if have "$program"; then
        found=$("$program" --version 2>/dev/null) || true
    elif [[ $manager == apt-get ]]; then
        found=$(LC_ALL=C apt-cache policy "$package" 2>/dev/null | grep 'Candidate: [0-9]') || true
    fi
    [[ -n $found ]] && ! is_at_least "$version" echo "$found"
}

# Prints a Python that can run the checks. The default of some systems is older.
find_python() {
    local python
    for python in python3 python3.15; do
        if is_at_least 3.15 "$python" --version && "$python" -c 'import ensurepip, venv' 2>/dev/null; then
            echo "$python"
            return
        fi
    done
    return 1
}

# A system can have parts of LLVM without this library, such as libclang-cpp and llvm-config.
has_libclang() {
    local folder
    [[ -z ${LIBCLANG_PATH:-} ]] || return 0
    for folder in /usr/lib/llvm-*/lib /usr/lib/*-linux-gnu /usr/lib /usr/lib64 /usr/local/lib; do
        ! compgen -G "$folder/libclang.so*" >/dev/null || return 0
        ! compgen -G "$folder/libclang-[0-9]*.so*" >/dev/null || return 0
    done
    return 1
}

# Prints the one command that installs the missing packages.
install_command() {
    local sudo='sudo '
    [[ $(id -u) != 0 ]] && have sudo || sudo=''
    case $manager in
        apt-get)
            printf '%sapt-get update; ' "$sudo"
            echo "${sudo}apt-get -o DPkg::Lock::Timeout=300 install -y --no-install-recommends$packages$optional"
            ;;
        dnf) echo "${sudo}dnf install -y$packages$optional" ;;
        brew) echo "brew install$packages$optional" ;;
    esac
}

# Root and machines of CI install without a question. Elsewhere that is the user's decision.
may_install() {
    local answer=''
    have "$manager" || return 1
    [[ $(id -u) != 0 ]] || return 0
    [[ $manager == brew ]] || have sudo || return 1
    if [[ -n ${CI:-} ]]; then
        [[ $manager == brew ]] || sudo -n true 2>/dev/null
        return
    fi
    [[ -t 0 && -t 2 ]] || return 1
    # A user who has declined the optional packages at the first start is not asked again.
    [[ -n $packages || ! -f .cargo/local.toml ]] || return 1
    say "this machine lacks packages, which this command installs:"$'\n'"    $(install_command)"
    read -r -p "Run it now? [y/N] " answer || true
    [[ $answer == [yY] || $answer == [yY][eE][sS] ]]
}

# Installs what is missing if it may. Exits with a list of all that is still missing then.
require_prerequisites() {
    local system manager=none packages advice optional as_root=''
    system=$(uname -s)
    if [[ $system == Darwin ]]; then
        manager=brew
    elif have dnf && ! { have apt-get && [[ -f /etc/debian_version ]]; }; then
        manager=dnf
    elif have apt-get; then
        manager=apt-get
    fi
    find_missing
    if [[ -n $packages$optional ]] && may_install; then
        say "installing$packages$optional"
        DEBIAN_FRONTEND=noninteractive sh -c "$(install_command)" >&2 || say "$manager has failed"
        hash -r
        find_missing
    fi
    [[ $manager == brew ]] || have sudo || as_root=' as root'
    if [[ -z $packages$advice ]]; then
        [[ -z $optional || $manager == none ]] || say "to shorten the first build, run$as_root: $(install_command)"
        return
    fi
    [[ -z $packages ]] || have "$manager" || advise "install Homebrew, from https://brew.sh"
    [[ -z $packages$optional || $manager == none ]] || advise "install the missing packages$as_root:"$'\n'"    $(install_command)"
    say "this machine lacks prerequisites. Take these steps, and then repeat your command:$advice"
    exit 1
}

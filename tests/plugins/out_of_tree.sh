#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Installs the SDK into an empty prefix, builds drivers with nothing but this SDK, and checks them with
# nomad-plugin-check.
#   out_of_tree.sh <build folder> <tests/plugins> <scratch folder> <sanitize flags>
set -eu
build=$1 here=$2 scratch=$3 flags=$4
rm -rf "$scratch"
mkdir -p "$scratch"

cmake --install "$build/sdk" --prefix "$scratch/prefix" >"$scratch/install.log"
mkdir -p "$scratch/prefix/libexec/nomad"
cp "$build/bin/nomad-plugin-worker" "$build/bin/nomad-launcher" "$build/bin/nomad-executor" \
    "$scratch/prefix/libexec/nomad/"

# 1: the commands of docs/SDK.md, which also build, check and package a plugin of each kind from its template
"$here/sdk_page" "$scratch/prefix" "$build/bin" "$scratch/page" "$flags"
for kind in driver device storage discovery secrets fetch logs metrics scaling blob policy proxy node auth controller network; do
    dpkg-deb -c "$scratch/page/$kind-acme/build/nomad-$kind-acme_"*.deb |
        grep -q " ./usr/lib/nomad/plugins/$kind-acme.so$"
done

# 2: a single file, compiled with the flags of pkg-config
PKG_CONFIG_PATH=$(dirname "$(find "$scratch/prefix" -name nomad-sdk.pc)")
export PKG_CONFIG_PATH
# shellcheck disable=SC2046,SC2086
${CC:-cc} -std=c11 -pedantic -Wall -Wextra -Werror -fPIC -shared -fvisibility=hidden $flags -Wl,-z,now \
    $(pkg-config --cflags nomad-sdk) "$here/src/hello.c" -o "$scratch/driver-hello.so"
"$scratch/prefix/bin/nomad-plugin-check" "$scratch/driver-hello.so" --exec cat \
    --task '{"command": "/bin/sleep", "args": ["60"]}' --config '{"enabled": true}'

# 3: the same driver in C++, with the oldest supported standard and a new one
for std in c++11 c++23; do
    # shellcheck disable=SC2046,SC2086
    ${CXX:-c++} -std=$std -Wall -Wextra -Werror -Wno-missing-field-initializers -fPIC -shared \
        -fvisibility=hidden $flags -Wl,-z,now $(pkg-config --cflags nomad-sdk) "$here/src/hello.cc" \
        -o "$scratch/driver-hello-cc.so"
done
"$scratch/prefix/bin/nomad-plugin-check" "$scratch/driver-hello-cc.so" \
    --task '{"command": "/bin/sleep", "args": ["60"]}' --config '{"enabled": true}' >"$scratch/check.tap"
cat "$scratch/check.tap"

# 4: nomad-plugin-check prints TAP version 13: the version, a plan, and only test lines and
# comments, numbered from 1
awk 'NR == 1 { if ($0 != "TAP version 13") exit 1; next }
     /^#/ { next }
     /^1\.\.[0-9]+$/ { plan = substr($0, 4); next }
     /^(not )?ok [0-9]+ - / { if ($(/^not/ ? 3 : 2) != ++n) exit 1; next }
     { print "this line is not TAP: " $0; exit 1 }
     END { if (plan != n) exit 1 }' "$scratch/check.tap"

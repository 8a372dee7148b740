#!/bin/bash
# Prints the notes of a release, which are its section of the changelog: packaging/notes.sh CHANGELOG TAG REPOSITORY_URL
set -euo pipefail

if [[ $# != 3 ]]; then
    echo "usage: $0 CHANGELOG TAG REPOSITORY_URL" >&2
    exit 1
fi
changelog=$1 version=${2#v} files=$3/blob/$2

heading="^## \[${version//./\\.}\] - [0-9]{4}-[0-9]{2}-[0-9]{2}$"
notes=$(sed -En "/$heading/,/^## /{/^## /!p}" "$changelog")
if ! grep --quiet '^[^#[:space:]]' <<<"$notes"; then
    echo "$0: $changelog needs the heading '## [$version] - YYYY-MM-DD', with the date and with text below it" >&2
    exit 1
fi

# The page of a release is not in the repository's root, so relative links would break.
sed -E -e 's|\]\(#|](CHANGELOG.md#|g' -e "s|\]\(([^):]+)\)|]($files/\1)|g" <<<"$notes"

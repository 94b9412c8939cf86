# shellcheck shell=bash disable=SC2154
# How packaging/release assembles each artifact. A function `build_NAME` takes the file to write.

# stage PROGRAM FEATURES PREFIX: installs the files that all artifacts share, unless the prefix exists.
stage() {
    local share=$3/share doc=$3/share/doc/towpath
    [ ! -d "$3" ] || return 0
    install -D --strip "$1" "$3/bin/towpath"
    install -Dm644 packaging/completions/towpath.bash "$share/bash-completion/completions/towpath"
    install -Dm644 -t "$share/zsh/vendor-completions" packaging/completions/_towpath
    install -Dm644 -t "$share/fish/vendor_completions.d" packaging/completions/towpath.fish
    install -Dm644 -t "$share/towpath/grafana" dashboards/grafana/*.json
    install -Dm644 -t "$share/towpath/prometheus" dashboards/prometheus/towpath.rules.yaml
    install -Dm644 -t "$doc" LICENSE CHANGELOG.md
    # Error messages name the Markdown pages. Here they are beside the changelog, which changes the links between them.
    (cd docs && git ls-files -z | xargs -0 cp --parents --no-preserve=mode -t "$doc")
    find "$doc" -name '*.md' -exec sed -i 's|](docs/|](|g; s|\.\./CHANGELOG\.md|CHANGELOG.md|g' {} +
    # A link to a source file becomes plain text.
    find "$doc" -name '*.md' -exec sed -Ei 's#\[([^][]*)]\((\.\./)+(broker|cli|dashboards|libs|linker|packaging|plans|tests|ARCHITECTURE|CONTRIBUTING|README)[./][^)]*\)#\1#g' {} +
    cp -r "$work/manual" "$doc/html"
    python3 packaging/licenses.py "$2" "$doc"
}

stage_system() { stage "$system" kerberos,oauth-extensions "$work/system/usr"; }

build_tarball() {
    local name
    name=$(basename "$1" .tar.gz)
    stage "$portable" portable "$work/$name"
    tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -czf "$1" "$name"
}

build_deb() {
    local source=$work/deb/source maintainer
    maintainer="${DEBFULLNAME:-$(git log -1 --format=%an)} <${DEBEMAIL:-$(git log -1 --format=%ae)}>"
    [[ ${DEBEMAIL:-} != *'<'* ]] || maintainer=$DEBEMAIL
    stage_system
    mkdir -p "$source"
    cp -al "$work/system/usr" "$source"
    cp -r packaging/debian "$source"
    sed -i "/^Source:/a Maintainer: $maintainer" "$source/debian/control"
    cat >"$source/debian/changelog" <<END
towpath ($deb_version) stable; urgency=medium

  * See CHANGELOG.md.

 -- $maintainer  $(date -uRd "@$SOURCE_DATE_EPOCH")
END
    (cd "$source" && DH_QUIET=1 dpkg-buildpackage --rules-target=binary)
    mv "$work"/deb/*.deb "$1"
}

build_image() {
    local base container name=towpath:${version/+/-}
    local buildah=(buildah --root "$work/images" --runroot "$work/run" --storage-driver vfs)
    stage_system
    # The base is made of Debian's packages, so a release needs no container registry.
    # shellcheck disable=SC2016
    base=$(debian_with bookworm --variant=minbase --customize-hook='truncate -s 0 "$1/etc/hostname" "$1/etc/resolv.conf"')
    container=$("${buildah[@]}" from scratch)
    "${buildah[@]}" add --quiet "$container" "$base" /
    "${buildah[@]}" config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$container"
    "${buildah[@]}" commit --quiet --rm "$container" localhost/base >/dev/null
    mkdir "$work/context"
    cp -al "$work/system" "$work/context/staged"
    "${buildah[@]}" build --isolation chroot --pull-never --build-arg BASE=localhost/base \
        --build-context "build=$work/context" --label "org.opencontainers.image.version=$version" \
        --file "$PWD/packaging/Dockerfile" --tag "docker-archive:$work/image.tar:$name" "$work/context" >"$work/image.log" 2>&1 ||
        { tail -n 30 "$work/image.log" >&2 && return 1; }
    gzip <"$work/image.tar" >"$1"
}

build_chart() {
    local helm
    helm=$(helm_environment)/bin/helm
    "$helm" package packaging/helm/towpath --version "$version" --app-version "$version" --destination "${1%/*}"
}

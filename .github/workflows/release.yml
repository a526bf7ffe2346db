# Publishes a release from a tag such as v0.1.0. All addresses come from the repository that runs it.
# The project has no home yet, so this workflow has never run.
name: release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]
permissions:
  contents: write
  packages: write
jobs:
  release:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod # make release switches to RELEASE_GO of the Makefile
          cache: false
      - name: Build
        run: make release VERSION="$GITHUB_REF_NAME"
      - name: Sign, if there is a key
        env:
          KEY: ${{ secrets.RELEASE_GPG_KEY }} # armored, without a passphrase
        run: |
          if [ -n "$KEY" ]; then
            printenv KEY | gpg --batch --import
            gpg --batch --armor --detach-sign dist/SHA256SUMS
          fi
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          printenv GH_TOKEN | skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          skopeo copy --all --preserve-digests oci-archive:dist/pier-image.tar "docker://ghcr.io/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME"
          [[ $GITHUB_REF_NAME == *-* ]] && prerelease=true || prerelease=false
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --prerelease=$prerelease --notes "See CHANGELOG.md."

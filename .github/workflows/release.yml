# Publishes a release from a tag such as v1.2.3, once every suite has passed. All addresses come from the repository
# that runs the workflow.
name: release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]
permissions:
  contents: read
jobs:
  checks:
    uses: ./.github/workflows/nightly.yml
  release:
    needs: checks
    permissions:
      contents: write
      packages: write
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
        with:
          go-version-file: go.mod # `make release` switches to the Makefile's RELEASE_GO.
          cache: false
      - name: Build
        run: make release VERSION="$GITHUB_REF_NAME"
      - name: Sign
        env:
          KEY: ${{ secrets.RELEASE_GPG_KEY }} # The key is armored and has no passphrase. Without it, the release fails.
        run: |
          printenv KEY | gpg --batch --import
          gpg --batch --armor --detach-sign dist/SHA256SUMS
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          printenv GH_TOKEN | skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          skopeo copy --all --preserve-digests oci-archive:dist/pier-image.tar "docker://ghcr.io/${GITHUB_REPOSITORY,,}:$GITHUB_REF_NAME"
          [[ $GITHUB_REF_NAME == *-* ]] && prerelease=true || prerelease=false
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --prerelease=$prerelease --notes "See CHANGELOG.md."

# Makes a release of each tag: `git tag v1.2.3 && git push origin v1.2.3`.
#
# Settings of the repository, all optional:
#   variable REGISTRY            where image and charts are pushed to, such as HOST/TEAM; without it, nothing is pushed
#   secrets REGISTRY_USER, REGISTRY_PASSWORD    its credentials; without them, those of this workflow, which GitHub's own accepts
#   secret SIGNING_KEY           a key of `ssh-keygen` without a passphrase, which signs SHA256SUMS
name: release

on:
  push:
    tags: ["v*"]

permissions: {}

jobs:
  # The only job that runs code of libraries. It has no secret, and no right to write.
  build:
    runs-on: ubuntu-24.04
    # Each of the two architectures has taken up to 52 minutes on two slow cores.
    timeout-minutes: 240
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # For the notes: all commits since the last tag.
          fetch-depth: 0
          persist-credentials: false
      - run: rustup toolchain install 1.100.1 --profile minimal
      - run: manifests/release --output release
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release
          path: release
          if-no-files-found: error
          compression-level: 0

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release
          path: release
      - name: Sign the checksums
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          if [ -z "$SIGNING_KEY" ]; then
            echo "::notice::the release is not signed: there is no secret SIGNING_KEY"
            exit
          fi
          umask 077
          printf '%s\n' "$SIGNING_KEY" >key
          ssh-keygen -q -Y sign -n file -f key release/SHA256SUMS
          rm key
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          TAG: ${{ github.ref_name }}
        run: |
          options=(--verify-tag --title "$TAG" --notes-file release/release-notes.md)
          # 1.0.0-rc.1 comes before 1.0.0.
          case $TAG in *-*) options+=(--prerelease) ;; esac
          gh release create "$TAG" "${options[@]}" release/*

  push:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      packages: write
    env:
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - if: env.REGISTRY == ''
        run: echo "::notice::image and charts are not pushed, because the variable REGISTRY is not set"
      - if: env.REGISTRY != ''
        uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release
          path: release
      - if: env.REGISTRY != ''
        name: Push the image and the charts
        env:
          REGISTRY_USER: ${{ secrets.REGISTRY_USER || github.actor }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD || github.token }}
          TAG: ${{ github.ref_name }}
        run: |
          host=${REGISTRY%%/*}
          skopeo login --username "$REGISTRY_USER" --password-stdin "$host" <<<"$REGISTRY_PASSWORD"
          skopeo copy --all "oci-archive:$(ls release/*-image.tar)" "docker://$REGISTRY/quorate:${TAG#v}"
          helm registry login --username "$REGISTRY_USER" --password-stdin "$host" <<<"$REGISTRY_PASSWORD"
          for chart in release/*.tgz; do
            helm push "$chart" "oci://$REGISTRY/charts"
          done

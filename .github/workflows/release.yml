name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    outputs:
      version: ${{ steps.names.outputs.version }}
      registry: ${{ steps.names.outputs.registry }}
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag is the workspace's version
        id: names
        run: |
          version=${GITHUB_REF_NAME#v}
          grep --fixed-strings --line-regexp "version = \"$version\"" Cargo.toml
          echo "version=$version" >>"$GITHUB_OUTPUT"
          echo "registry=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_OUTPUT"

  binaries:
    needs: version
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, platform: linux-amd64 }
          - { runner: ubuntu-24.04-arm, platform: linux-arm64 }
          - { runner: macos-15, platform: macos-arm64 }
    runs-on: ${{ matrix.runner }}
    env:
      ARCHIVE: milena-${{ needs.version.outputs.version }}-${{ matrix.platform }}.tar.gz
    steps:
      - uses: actions/checkout@v4
      - if: runner.os == 'Linux'
        run: .ci/static out
      - if: runner.os == 'macOS'
        run: cargo build --locked --release && mkdir out && cp target/release/milena-broker out/
      - run: ln -s milena-broker out/milena && cp LICENSE out/ && tar -czf "$ARCHIVE" -C out milena-broker milena LICENSE
      - uses: actions/upload-artifact@v4
        with:
          name: release-${{ matrix.platform }}
          path: ${{ env.ARCHIVE }}

  images:
    needs: version
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
      id-token: write
    env:
      REGISTRY: ${{ needs.version.outputs.registry }}
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/checkout@v4
      - uses: docker/setup-buildx-action@v3
      - uses: azure/setup-helm@v4
      - uses: sigstore/cosign-installer@v3
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      # The programs are static, so the SBOM lists the crates in Cargo.lock instead of scanning the images.
      - uses: anchore/sbom-action@v0
        with:
          file: Cargo.lock
          format: spdx-json
          output-file: milena.spdx.json
          upload-artifact: false
          upload-release-assets: false
      # One job builds all three images, because they share the build stage.
      - name: Push and sign the images
        run: |
          for name in operator broker kafka; do
            docker buildx build --platform linux/amd64,linux/arm64 --target "$name" --tag "$REGISTRY/$name:$VERSION" \
              --metadata-file metadata.json --push .
            image=$REGISTRY/$name@$(jq --raw-output '."containerimage.digest"' metadata.json)
            cosign sign --yes "$image"
            cosign attest --yes --type spdxjson --predicate milena.spdx.json "$image"
          done
      - name: Push and sign the chart
        run: |
          sed -i "s#repository: milena.dev/#repository: $REGISTRY/#" charts/milena/values.yaml
          helm package charts/milena
          helm push "milena-$VERSION.tgz" "oci://$REGISTRY/charts"
          cosign sign --yes "$REGISTRY/charts/milena:$VERSION"
      - uses: actions/upload-artifact@v4
        with:
          name: release-chart-and-sbom
          path: |
            milena-*.tgz
            milena.spdx.json

  release:
    needs: [binaries, images]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: release-*
          merge-multiple: true
      - run: sha256sum milena* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes milena* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

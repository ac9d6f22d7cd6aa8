name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  gate:
    uses: ./.github/workflows/gate.yml

  nightly:
    uses: ./.github/workflows/nightly.yml

  version:
    runs-on: ubuntu-24.04
    outputs:
      version: ${{ steps.names.outputs.version }}
      registry: ${{ steps.names.outputs.registry }}
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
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
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - if: runner.os == 'Linux'
        run: PROFILE=dist .ci/static out
      - if: runner.os == 'macOS'
        run: cargo build --locked --profile dist -p milena-broker && mkdir out && cp target/dist/milena-broker out/
      - run: |
          ln -s milena-broker out/milena
          cp LICENSE out/
          .ci/licenses out/licenses
          tar -czf "$ARCHIVE" -C out milena-broker milena LICENSE licenses
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: release-${{ matrix.platform }}
          path: ${{ env.ARCHIVE }}

  # The images stay in archives until they are published, so that users get the bytes that were tested.
  images:
    needs: [version, gate]
    runs-on: ubuntu-24.04
    env:
      REGISTRY: ${{ needs.version.outputs.registry }}
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
      - uses: docker/setup-buildx-action@e468171a9de216ec08956ac3ada2f0791b6bd435 # v3.11.1
      - uses: azure/setup-helm@1a275c3b69536ee54be43f2070a358922e12c8d4 # v4.3.1
      # One job builds all three images, because they share the build stage.
      - name: Build the images and the chart
        run: |
          for name in operator broker kafka; do
            docker buildx build --platform linux/amd64,linux/arm64 --target "$name" --provenance mode=max \
              --label "org.opencontainers.image.version=$VERSION" --label "org.opencontainers.image.revision=$GITHUB_SHA" \
              --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
              --build-arg PROFILE=dist --output "type=oci,dest=$name.tar" .
            skopeo copy "oci-archive:$name.tar" "docker-archive:$name.amd64:$REGISTRY/$name:$VERSION"
          done
          .ci/package dist "$REGISTRY"
      - uses: helm/kind-action@a1b0e391336a6ee6713a0583f8c6240d70863de3 # v1.12.0
        with:
          cluster_name: kind
      - name: Install them and pass a record
        run: |
          kind load image-archive operator.amd64
          kind load image-archive broker.amd64
          helm install milena "dist/milena-$VERSION.tgz" --namespace milena-system --create-namespace --wait
          helm test milena --namespace milena-system
          .ci/smoke default
      - name: Start the Kafka-compatible image
        run: |
          docker load --input kafka.amd64
          docker run --detach --name kafka "$REGISTRY/kafka:$VERSION"
          docker exec kafka kafka-topics --bootstrap-server localhost:9092 --create --topic sample
      # The programs are static, so the SBOM lists the crates in Cargo.lock instead of scanning the images.
      - uses: anchore/sbom-action@f325610c9f50a54015d37c8d16cb3b0e2c8f4de0 # v0.18.0
        with:
          file: Cargo.lock
          format: spdx-json
          output-file: dist/milena.spdx.json
          upload-artifact: false
          upload-release-assets: false
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: release-images
          path: "*.tar"
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
        with:
          name: release-manifests
          path: dist

  publish:
    needs: [version, gate, nightly, binaries, images]
    runs-on: ubuntu-24.04
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    env:
      REGISTRY: ${{ needs.version.outputs.registry }}
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with:
          pattern: release-*
          merge-multiple: true
      - uses: azure/setup-helm@1a275c3b69536ee54be43f2070a358922e12c8d4 # v4.3.1
      - uses: sigstore/cosign-installer@d58896d6a1865668819e1d91763c7751a165e159 # v3.9.2
      - uses: docker/login-action@74a5d142397b4f367a81961eba4e8cd7edddf772 # v3.4.0
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - name: Push and sign the images and the chart
        run: |
          sha256sum milena* install.yaml | tee SHA256SUMS >subjects
          for name in operator broker kafka; do
            skopeo copy --all --preserve-digests --digestfile digest "oci-archive:$name.tar" "docker://$REGISTRY/$name:$VERSION"
            digest=$(cat digest)
            cosign sign --yes "$REGISTRY/$name@$digest"
            cosign attest --yes --type spdxjson --predicate milena.spdx.json "$REGISTRY/$name@$digest"
            echo "${digest#sha256:}  $REGISTRY/$name" >>subjects
          done
          helm push "milena-$VERSION.tgz" "oci://$REGISTRY/charts"
          cosign sign --yes "$REGISTRY/charts/milena:$VERSION"
      - uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3
        with:
          subject-checksums: subjects
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes milena* install.yaml SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

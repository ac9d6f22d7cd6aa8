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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - if: runner.os == 'Linux'
        run: PROFILE=dist .ci/static out
      - if: runner.os == 'macOS'
        run: cargo build --locked --profile dist -p milena-broker && mkdir out && cp target/dist/milena-broker out/
      - run: |
          ln -s milena-broker out/milena
          cp LICENSE out/
          .ci/licenses out/licenses
          tar -czf "$ARCHIVE" -C out milena-broker milena LICENSE licenses
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: docker/setup-buildx-action@37fe631027851001ddb9b187196cc803df7f5f0e # v4.3.0
      - uses: azure/setup-helm@9bc31f4ebc9c6b171d7bfbaa5d006ae7abdb4310 # v5.0.1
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
      - uses: helm/kind-action@ef37e7f390d99f746eb8b610417061a60e82a6cc # v1.14.0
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
      - uses: anchore/sbom-action@e22c389904149dbc22b58101806040fa8d37a610 # v0.24.0
        with:
          file: Cargo.lock
          format: spdx-json
          output-file: dist/milena.spdx.json
          upload-artifact: false
          upload-release-assets: false
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release-images
          path: "*.tar"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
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
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: release-*
          merge-multiple: true
      - uses: azure/setup-helm@9bc31f4ebc9c6b171d7bfbaa5d006ae7abdb4310 # v5.0.1
      - uses: sigstore/cosign-installer@d58896d6a1865668819e1d91763c7751a165e159 # v3.9.2
      - uses: docker/login-action@4907a6ddec9925e35a0a9e82d7399ccc52663121 # v4.1.0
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
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-checksums: subjects
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes milena* install.yaml SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

version: 2
updates:
  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: weekly }
    groups:
      actions: { patterns: ["*"] }
  - package-ecosystem: cargo
    directory: /
    schedule: { interval: weekly }
    groups:
      crates: { update-types: [minor, patch] }
    # Cargo.toml explains this pin.
    ignore:
      - dependency-name: idna_adapter
  - package-ecosystem: docker
    directory: /.devcontainer
    schedule: { interval: weekly }
  - package-ecosystem: pip
    directory: /docs
    schedule: { interval: monthly }

# `make site` builds the manual into dist/site. The site loads nothing from another host.
site_name: Quorumvault
site_dir: dist/site
use_directory_urls: false
strict: true
hooks:
  - tools/manual/site_hooks.py

# Each entry is a pattern, and a page stands where it first matches. So a new page needs no entry.
# The hooks put the files outside docs/ under repository/.
nav:
  - Manual:
      - Start:
          - README.md
          - Overview: repository/README.md
          - start/quickstart.md
          - start/concepts.md
          - start/limits.md
          - start/tested.md
          - repository/THREAT_MODEL.md
          - start/*
          - repository/SECURITY.md
          - repository/CHANGELOG.md
      - Apps:
          - apps/integrate.md
          - apps/sdks.md
          - apps/python.md
          - apps/typescript.md
          - apps/kotlin.md
          - apps/swift.md
          - apps/tokens.md
          - apps/chaos-tests.md
          - apps/*
      - Back up files:
          - backup/guide.md
          - backup/*
      - Operate:
          - The first day:
              - operate/plan.md
              - operate/hsm.md
              - operate/release.md
              - operate/create.md
              - operate/site.md
              - operate/install.md
              - operate/kubernetes.md
              - operate/backups.md
              - operate/monitor.md
          - Try it:
              - operate/containers.md
              - operate/drill.md
          - operate/incidents.md
          - Runbooks:
              - runbooks/*
          - operate/replace.md
          - operate/disaster-recovery.md
          - operate/split-vault.md
          - operate/upgrade.md
          - operate/configure.md
          - operate/certificates.md
          - operate/external-ca.md
          - operate/*
      - Reference:
          - reference/configuration.md
          - reference/commands.md
          - reference/python-api.md
          - reference/*
  - Specification:
      - spec/rules.md
      - spec/crypto.md
      - spec/state-machine.md
      - spec/raft-host.md
      - spec/workers.md
      - spec/*
      - Write a client:
          - protocol/client.md
          - protocol/*
  - For contributors:
      - repository/ARCHITECTURE.md
      - repository/CONTRIBUTING.md
      - internals/testing.md
      - internals/guess-search.md
      - internals/*

not_in_nav: |
  /repository/

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false
  features:
    - content.code.copy
    - navigation.footer
    - navigation.tabs
    - search.highlight
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate

extra_css:
  - site.css

plugins:
  - search:
      separator: '[\s\-,:!=\[\]()"`/]+|\.(?!\d)'

markdown_extensions:
  - sane_lists
  - toc:
      permalink: true
      toc_depth: 3
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format

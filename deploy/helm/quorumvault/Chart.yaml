apiVersion: v2
name: quorumvault
description: One seat of a Quorumvault; install one release in each of five sites
type: application
version: 0.11.0
kubeVersion: ">=1.27.0-0"

"""Tests of the images, the Compose stack, the Debian package, the Helm chart and the alerts."""

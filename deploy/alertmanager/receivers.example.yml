# Receivers for alertmanager.yml, in place of its empty ones. Secrets belong in files, never in git.
# The container sees their folder as /run/alerting:
#   on the services' machine    the folder of alertmanager.yml. 'quorumvault site apply' checks them
#   in the vault in containers  deploy/run/alerting, where the files need mode 0444
route:
  receiver: ticket

receivers:
  - name: page
    pagerduty_configs:
      - routing_key_file: /run/alerting/pagerduty-key
  - name: ticket
    slack_configs:
      - api_url_file: /run/alerting/slack-url
        channel: "#vault"
        send_resolved: true
  - name: watchdog
    webhook_configs:
      - url: https://heartbeat.example.com/quorumvault
        send_resolved: false

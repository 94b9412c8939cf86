claim: For a source with client certificates, the setup that discover writes runs and links from a folder with spaces, and its target applies the copied ACLs to the applications' own certificates.
tier: all
needs: [openssl, kcat, unshare, ip]
timeout_s: 180
nodes: {}
steps:
  # The setup has fixed ports, so it gets a network of its own.
  - shell: { run: "unshare --map-root-user --net --pid --fork --kill-child bash -euxo pipefail trial.sh", says: ["the trial has passed"] }

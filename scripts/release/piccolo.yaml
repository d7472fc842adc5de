# Configuration of the Piccolo node on this machine.
#
# Every setting is optional; the commented values are the defaults. Flags override
# environment variables (PICCOLO_DATA_DIR, …), which override this file.
# `piccolo init` and `piccolo join` save their non-default settings here.
# After a change, run: systemctl restart piccolo

# The node's identity and data, and on a master the cluster's store. Use a good SD
# card or an SSD. The service may write only to the paths in its systemd drop-in,
# piccolo.service.d/machine.conf. To move the data, stop the service, move the
# directory, change this line and run `piccolo join` without arguments, which
# updates the drop-in and starts the service.
#data_dir: /var/lib/piccolo

# The directory of the local API socket. Change it in the same way as data_dir.
#run_dir: /run/piccolo

# Podman's API socket. Enable it with: systemctl enable --now podman.socket
#podman_socket: /run/podman/podman.sock

# The API port of a master (TCP). Subs connect to it.
#api_port: 7443

# The gossip port of every node (TCP and UDP).
#gossip_port: 7946

# The port for etcd traffic between masters (TCP).
#etcd_peer_port: 2380

# The link profile, which sets the failure detection timeouts: lan, wifi, wan or auto.
# If empty, the value given to `init` or `join` applies, by default auto.
#link: ""

# The address range of the cluster network, which connects containers across nodes:
# a private /16 such as 10.9.0.0/16. Only `piccolo init` reads it, and chooses a
# free range if it is empty.
#network: ""

# mDNS on the local network: on or off.
#discovery: "on"

# This node's log level: debug, info, warn or error. It overrides the cluster's setting.
# If empty, `piccolo node log-level` changes the level at run time.
#log_level: ""

# The log format: text or json.
#log_format: text

# The server for commands: https://HOST:7443 or unix:///PATH. If empty, commands use
# the context of `piccolo login`, or else the node on this machine.
#server: ""

# The child cluster that commands act on (see `piccolo cluster ls`).
#cluster: ""

# The output format of commands: table, wide, json or yaml.
#output: table

# Configuration of the Piccolo node on this machine.
#
# Every line is optional, and what is commented out is the default. The command
# line wins over the environment (PICCOLO_DATA_DIR, …), and the environment over
# this file. `piccolo init` and `piccolo join` write here what they were told
# beyond the defaults. After a change: systemctl restart piccolo

# The node's identity and data; on a master the cluster's, too. Give it a good
# card or an SSD. systemd lets the service write only where its drop-in
# piccolo.service.d/machine.conf says. So, to move the data of a node:
# systemctl stop piccolo, move the directory, change this line, and then
# `piccolo join`, with nothing else: it writes the drop-in and starts the service.
#data_dir: /var/lib/piccolo

# The local socket, through which root talks to the node. Change it as data_dir.
#run_dir: /run/piccolo

# Podman's own socket: systemctl enable --now podman.socket
#podman_socket: /run/podman/podman.sock

# The API on a master: TCP. Subs dial it.
#api_port: 7443

# The gossip mesh of all nodes: TCP and UDP.
#gossip_port: 7946

# Masters' etcd among themselves: TCP.
#etcd_peer_port: 2380

# How this node's silence is judged: lan, wifi, wan, or auto. When empty, what
# was said to `init` or `join`, which is auto if nothing was.
#link: ""

# The range of the cluster's own network, by which containers on different boards reach each
# other: a private /16 such as 10.9.0.0/16. Only `piccolo init` reads it. When empty, it chooses
# a range that is free.
#network: ""

# on, or off: nothing is said, answered or asked by mDNS on this board's network.
#discovery: "on"

# debug, info, warn or error: this node's log, whatever the cluster says. When
# empty, the cluster decides, and `piccolo node log-level` changes it at run time.
#log_level: ""

# text or json.
#log_format: text

# Whom commands talk to: https://HOST:7443, or unix:///PATH. When empty, the
# context of `piccolo login`, or else the node on this machine.
#server: ""

# A cluster below that one, which answers in its place (piccolo cluster ls).
#cluster: ""

# How commands answer: table, wide, json or yaml.
#output: table

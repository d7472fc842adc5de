name: vm
services:
  guest:
    build: .
    # QEMU's arguments. The machine type has a version, so that a newer QEMU can resume the saved memory.
    command: >-
      sh /run.sh -machine virt-10.0 -m ${MEMORY:-128M}
      -kernel /guest/kernel -initrd /guest/initrd -append "console=ttyAMA0 quiet cma=0"
      -netdev user,id=net,hostfwd=tcp::80-:80 -device virtio-net-device,netdev=net
    # devices: [/dev/kvm]
    ports: ["8080:80"]
    volumes: [./data:/data]
    stop_grace_period: 2m # the time to save the memory
    x-piccolo:
      copies: 1
      size: 512m # at least the disk image plus the memory
      probes:
        ready: {http: 80/, start_period: 5m}

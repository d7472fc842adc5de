#!/bin/bash

useradd --create-home anna
rm -f /boot/firstrun.sh
sed -i 's/ systemd.run.*//' /boot/cmdline.txt
exit 0

// Package install tests `piccolo install` and `piccolo node add` in the lab: real OpenSSH, sudo and apt on Debian 12 and
// 13, with the lab's switch as the laptop.
package install

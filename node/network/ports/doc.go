// Package ports proxies published ports on localhost and IPv6, which the nftables rules do not cover. Binding the ports
// also stops other programs from taking them unnoticed.
package ports

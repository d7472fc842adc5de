package config

import "piccolo.io/piccolo/node/cluster/config"

// Options configures a node.
type Options = config.Options

// Defaults of Options.
const (
	DefaultDataDir      = config.DefaultDataDir
	DefaultRunDir       = config.DefaultRunDir
	DefaultConfigFile   = config.DefaultConfigFile
	DefaultPodmanSocket = config.DefaultPodmanSocket
	DefaultAPIPort      = config.DefaultAPIPort
	DefaultGossipPort   = config.DefaultGossipPort
	DefaultEtcdPeerPort = config.DefaultEtcdPeerPort
	SocketName          = config.SocketName
	TunnelPort          = config.TunnelPort
	LinkAuto            = config.LinkAuto
)

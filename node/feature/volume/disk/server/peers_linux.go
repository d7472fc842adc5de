package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/host/accept"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
)

// maxHandshakes limits the connections that have not been authenticated yet. Further ones are closed.
const maxHandshakes = 32

// peerTLS returns the configuration for either end of a connection, with the node's current certificate. allow decides
// whether the other end may connect.
//
// The validity period is not checked, so mirroring continues with any clock, and while no master renews certificates. A
// node's ID is the hash of its key, and only the nodes in a disk's record are allowed, which excludes removed ones.
func peerTLS(dataDir string, allow func(disk, node string) error) (*tls.Config, error) {
	own, err := tls.LoadX509KeyPair(filepath.Join(dataDir, pki.NodeCrtFile), filepath.Join(dataDir, pki.NodeKeyFile))
	if err != nil {
		return nil, fmt.Errorf("load the node's certificate: %w", err)
	}
	ca, err := x509.ParseCertificate(own.Certificate[len(own.Certificate)-1])
	if err != nil {
		return nil, fmt.Errorf("load the cluster's certificate: %w", err)
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{"piccolo-disk"}, Certificates: []tls.Certificate{own},
		ClientAuth: tls.RequireAnyClientCert, InsecureSkipVerify: true, SessionTicketsDisabled: true,
		VerifyConnection: func(c tls.ConnectionState) error {
			if len(c.PeerCertificates) == 0 {
				return pki.ErrNoCertificate
			}
			peer, err := pki.CertificatePeer(c.PeerCertificates[0])
			if err != nil {
				return err
			}
			if c.PeerCertificates[0].CheckSignatureFrom(ca) != nil {
				return pki.ErrOtherCluster
			}
			return allow(c.ServerName, peer.ID)
		},
	}, nil
}

// dial connects to a disk on another node. The disk's ID is sent as the server name.
func (s *service) dial(ctx context.Context, id, node, address string) (net.Conn, error) {
	if address == "" {
		return nil, fmt.Errorf("the address of node %s is unknown", node)
	}
	c, err := peerTLS(s.dataDir, func(_, peer string) error {
		if peer != node {
			return fmt.Errorf("expected node %s, but reached node %s", node, peer)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	c.ServerName = id
	conn, err := pki.Dial(ctx, address, c)
	if err != nil {
		return nil, fmt.Errorf("%w (check that TCP port %d is open)", err, config.DiskPort)
	}
	return conn, nil
}

// listen accepts the connections of other nodes. Mounted disks keep working if the port is taken.
func (s *service) listen() {
	for s.ctx.Err() == nil {
		l, err := net.Listen("tcp", ":"+strconv.Itoa(config.DiskPort))
		if err != nil {
			s.update(func() { s.portProblem = fmt.Sprintf("cannot accept connections from other nodes: %v", err) })
			wake.Sleep(s.ctx, retryEvery)
			continue
		}
		s.update(func() { s.portProblem = "" })
		context.AfterFunc(s.ctx, func() { l.Close() })
		s.acceptPeers(l)
	}
}

func (s *service) acceptPeers(l net.Listener) {
	handshakes := make(chan struct{}, maxHandshakes)
	accept.Loop(l, func(raw net.Conn) {
		select {
		case handshakes <- struct{}{}:
		default:
			raw.Close()
			return
		}
		go func() {
			defer raw.Close()
			serve, err := s.handshake(raw)
			<-handshakes
			if err != nil {
				s.logger.Debug("connection refused", "from", raw.RemoteAddr(), "error", err)
				return
			}
			serve()
		}()
	})
}

// handshake authenticates a connection, and returns the function that passes it to its disk.
func (s *service) handshake(raw net.Conn) (serve func(), err error) {
	var conn *tls.Conn
	c, err := peerTLS(s.dataDir, func(id, peer string) error {
		if k := s.keeper(id); k != nil {
			if engine, _ := k.engineAndDevice(); engine != nil && slices.Contains(engine.Record().Nodes(), peer) {
				serve = func() { engine.Accept(conn, peer) }
				return nil
			}
		}
		return errors.New("the node does not share this disk")
	})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(s.ctx, pki.DialTimeout)
	defer cancel()
	conn = tls.Server(raw, c)
	err = conn.HandshakeContext(ctx)
	return serve, err
}

//go:build !linux

package web

import "syscall"

func deferPortChoice(string, string, syscall.RawConn) error { return nil }

func ignoreClients(syscall.Conn) error { return nil }

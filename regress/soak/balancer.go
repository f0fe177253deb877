// SPDX-License-Identifier: Apache-2.0

package main

// A load balancer that an operator points at either site.

import (
	"context"
	"io"
	"math/rand"
	"net"
	"sync/atomic"
)

type backends struct {
	nodes []*node
	life  context.Context
	end   func()
}

type balancer struct {
	net.Listener
	current atomic.Pointer[backends]
}

func newBalancer(nodes []*node) *balancer {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	b := &balancer{Listener: l}
	b.pointAt(nodes)
	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			go b.current.Load().forward(client)
		}
	}()
	return b
}

// pointAt also closes the connections to the earlier servers.
func (b *balancer) pointAt(nodes []*node) {
	life, end := context.WithCancel(context.Background())
	if old := b.current.Swap(&backends{nodes, life, end}); old != nil {
		old.end()
	}
}

func (to *backends) forward(client net.Conn) {
	defer client.Close()
	server, err := new(net.Dialer).DialContext(to.life, "tcp", to.nodes[rand.Intn(len(to.nodes))].addr())
	if err != nil {
		return
	}
	defer context.AfterFunc(to.life, func() { server.Close() })()
	go func() { io.Copy(server, client); server.Close() }()
	io.Copy(client, server)
}

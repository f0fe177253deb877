// lean.go - a gRPC connection that costs little CPU time.
//
// etcd's client takes more time for a write than the server does.  This one sends the same frames,
// but has no goroutine, context or decoded message for each call.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"log"
	"math"
	"net"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protowire"
)

const (
	leanWindow  = 16 << 20 // grpc-go's grows to this under load
	frameHeader = 9
	grpcPrefix  = 5
)

// leanLock guards all connections, and is held in their callbacks.
var leanLock sync.Mutex

type leanCall struct {
	method  string
	stream  bool                // the client's side stays open
	request func([]byte) []byte // appends messages that fit into one frame
	message func([]byte)        // the bytes are valid until it returns
	end     func(code codes.Code, text string)

	id      uint32
	partial []byte
	unacked uint32
}

type leanConn struct {
	net.Conn
	scheme, authority string
	closed            bool
	calls             map[uint32]*leanCall
	waiting           []*leanCall // for a free stream
	blocked           []*leanCall // for the window.  As in grpc-go, their headers go ahead
	nextID, unacked   uint32
	window, streams   int
	out               []byte
	wake              chan struct{}
	headers           map[string][]byte // by method, while the header table does not change
	encoded           bytes.Buffer
	encoder           *hpack.Encoder
	decoder           *hpack.Decoder
	code              codes.Code // of the last header block
	text              string
}

func dialLean(endpoint string) (*leanConn, error) {
	c := &leanConn{scheme: "http", calls: map[uint32]*leanCall{}, nextID: 1, window: 65535, streams: math.MaxInt,
		wake: make(chan struct{}, 1), headers: map[string][]byte{}, out: []byte(http2.ClientPreface)}
	c.authority = endpoint[strings.LastIndex(endpoint, "/")+1:]
	var err error
	if config := tlsConfig(); config != nil {
		c.scheme, config.NextProtos = "https", []string{"h2"}
		c.Conn, err = tls.Dial("tcp", c.authority, config)
	} else {
		c.Conn, err = net.Dial("tcp", c.authority)
	}
	if err != nil {
		return nil, err
	}
	c.encoder = hpack.NewEncoder(&c.encoded)
	c.decoder = hpack.NewDecoder(4096, func(f hpack.HeaderField) {
		switch f.Name {
		case "grpc-status":
			c.code = codes.Code(must(strconv.Atoi(f.Value)))
		case "grpc-message":
			c.text = f.Value
		}
	})
	c.frame(http2.FrameSettings, 0, 0, binary.BigEndian.AppendUint32([]byte{0, byte(http2.SettingInitialWindowSize)}, leanWindow))
	c.frame(http2.FrameWindowUpdate, 0, 0, binary.BigEndian.AppendUint32(nil, leanWindow-65535))
	go c.write()
	go c.read()
	return c, nil
}

func (c *leanConn) frame(kind http2.FrameType, flags http2.Flags, id uint32, payload []byte) {
	if len(c.wake) == 0 {
		c.wake <- struct{}{}
	}
	c.out = append(c.out, 0, byte(len(payload)>>8), byte(len(payload)), byte(kind), byte(flags))
	c.out = append(binary.BigEndian.AppendUint32(c.out, id), payload...)
}

func (c *leanConn) write() {
	var sending []byte
	for range c.wake {
		leanLock.Lock()
		sending, c.out = c.out, sending[:0]
		leanLock.Unlock()
		if len(sending) > 0 {
			c.Write(sending) // read() sees any error too
		}
	}
}

func (c *leanConn) headerBlock(method string) []byte {
	if block := c.headers[method]; block != nil {
		return block
	}
	all := [][2]string{{":method", "POST"}, {":scheme", c.scheme}, {":path", "/etcdserverpb." + method},
		{":authority", c.authority}, {"content-type", "application/grpc"}, {"user-agent", "grpc-go/1.71.1"},
		{"te", "trailers"}, {"client-api-version", "3.6"}}
	c.encoded.Reset()
	for _, f := range all {
		c.encoder.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
	}
	if c.encoded.Len() == len(all) { // only indexes
		c.headers[method] = bytes.Clone(c.encoded.Bytes())
	} else {
		clear(c.headers)
	}
	return c.encoded.Bytes()
}

func (c *leanConn) start(call *leanCall) {
	if c.closed {
		call.end(codes.Unavailable, "not connected")
		return
	}
	c.waiting = append(c.waiting, call)
	c.sendWaiting()
}

var leanScratch []byte

func (c *leanConn) sendWaiting() {
	for ; len(c.waiting) > 0 && len(c.calls) < c.streams; c.nextID += 2 {
		call := c.waiting[0]
		c.waiting, c.blocked = c.waiting[1:], append(c.blocked, call)
		call.id, c.calls[c.nextID] = c.nextID, call
		c.frame(http2.FrameHeaders, http2.FlagHeadersEndHeaders, call.id, c.headerBlock(call.method))
	}
	for len(c.blocked) > 0 && c.window >= 16384 {
		call, flags := c.blocked[0], http2.FlagDataEndStream
		if c.blocked = c.blocked[1:]; call.stream {
			flags = 0
		}
		if c.calls[call.id] == nil { // the server has refused it already
			continue
		}
		leanScratch = call.request(leanScratch[:0])
		c.frame(http2.FrameData, flags, call.id, leanScratch)
		c.window -= len(leanScratch)
	}
}

func (c *leanConn) read() {
	in := bufio.NewReaderSize(c, 256<<10)
	for need := frameHeader; ; {
		if _, err := in.Peek(need); err != nil {
			break
		}
		leanLock.Lock()
		for need = frameHeader; in.Buffered() >= need; need = frameHeader {
			if need += int(binary.BigEndian.Uint32(must(in.Peek(4))) >> 8); in.Buffered() < need {
				break
			}
			f := must(in.Peek(need))
			c.receive(http2.FrameType(f[3]), http2.Flags(f[4]), binary.BigEndian.Uint32(f[5:]), f[frameHeader:])
			in.Discard(need)
		}
		c.sendWaiting()
		leanLock.Unlock()
	}
	c.Close()
	leanLock.Lock()
	defer leanLock.Unlock()
	c.closed = true
	close(c.wake)
	for _, call := range c.calls {
		c.waiting = append(c.waiting, call)
	}
	for _, call := range c.waiting {
		call.end(codes.Unavailable, "connection lost")
	}
}

// Neither t4 nor etcd sends padding, priorities or CONTINUATION frames.
func (c *leanConn) receive(kind http2.FrameType, flags http2.Flags, id uint32, payload []byte) {
	call := c.calls[id]
	switch {
	case kind == http2.FrameData:
		if c.acknowledge(0, &c.unacked, payload); call != nil {
			c.acknowledge(id, &call.unacked, payload)
			call.receive(payload)
		}
	case kind == http2.FrameHeaders:
		c.code, c.text = codes.Unknown, ""
		must(c.decoder.Write(payload))
		if c.decoder.Close(); call != nil && flags.Has(http2.FlagHeadersEndStream) {
			delete(c.calls, id)
			call.end(c.code, c.text)
		}
	case kind == http2.FrameRSTStream && call != nil:
		delete(c.calls, id)
		call.end(codes.Unavailable, "stream reset")
	case kind == http2.FrameWindowUpdate && id == 0:
		c.window += int(binary.BigEndian.Uint32(payload))
	case kind == http2.FramePing && !flags.Has(http2.FlagPingAck):
		c.frame(kind, http2.FlagPingAck, 0, payload)
	case kind == http2.FrameSettings && !flags.Has(http2.FlagSettingsAck):
		for ; len(payload) > 0; payload = payload[6:] {
			if http2.SettingID(binary.BigEndian.Uint16(payload)) == http2.SettingMaxConcurrentStreams {
				c.streams = int(binary.BigEndian.Uint32(payload[2:]))
			}
		}
		c.frame(kind, http2.FlagSettingsAck, 0, nil)
	}
}

func (c *leanConn) acknowledge(id uint32, unacked *uint32, payload []byte) {
	if *unacked += uint32(len(payload)); *unacked >= leanWindow/4 {
		c.frame(http2.FrameWindowUpdate, 0, id, binary.BigEndian.AppendUint32(nil, *unacked))
		*unacked = 0
	}
}

func (call *leanCall) receive(data []byte) {
	if len(call.partial) > 0 {
		call.partial = append(call.partial, data...)
		data = call.partial
	}
	for len(data) >= grpcPrefix {
		end := grpcPrefix + int(binary.BigEndian.Uint32(data[1:]))
		if end > len(data) {
			if end > cap(call.partial) {
				call.partial = make([]byte, 0, end+end/8)
			}
			break
		}
		call.message(data[grpcPrefix:end])
		data = data[end:]
	}
	if len(data) != len(call.partial) {
		call.partial = append(call.partial[:0], data...)
	}
}

// ---- protobuf

type message []byte

func (m message) number(field protowire.Number, value int64) message {
	return protowire.AppendVarint(protowire.AppendTag(m, field, protowire.VarintType), uint64(value))
}

func (m message) bytes(field protowire.Number, value []byte) message {
	return protowire.AppendBytes(protowire.AppendTag(m, field, protowire.BytesType), value)
}

// framed appends the message with gRPC's prefix.
func (m message) framed(out []byte) []byte {
	return append(binary.BigEndian.AppendUint32(append(out, 0), uint32(len(m))), m...)
}

// next removes the first field.  etcd's responses have only numbers and bytes, with tags of one byte.
func (m *message) next() (field int, number int64, content message) {
	tag := (*m)[0]
	value, n := protowire.ConsumeVarint((*m)[1:])
	if n < 0 || tag&0x85 != 0 {
		log.Fatal("a response is malformed")
	}
	if *m = (*m)[1+n:]; protowire.Type(tag&7) == protowire.BytesType {
		content, *m = (*m)[:value], (*m)[value:]
	}
	return int(tag >> 3), int64(value), content
}

// find follows a path of field numbers.
func (m message) find(path ...int) (number int64, content message) {
	for len(m) > 0 {
		if field, number, content := m.next(); field == path[0] && len(path) == 1 {
			return number, content
		} else if field == path[0] {
			m, path = content, path[1:]
		}
	}
	return 0, nil
}

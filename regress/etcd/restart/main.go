// main.go - clients that a restart of their server must not disturb, as Go programs are written.
//
//	restart ENDPOINT[,ENDPOINT...] CLIENTS
//
// Each client has its own connection, a watch and a lease that it keeps alive, and sends puts and
// gets without pause.  One more client reconnects for every get.  The program prints "ready" once
// all watches are established.  It then reads keys from standard input, one per line.  When every
// watch has delivered the key and the calls in progress have ended, it prints one line of JSON: how
// many watches have ended, and how often each error has occurred since the previous line.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

type errorCounts struct {
	lock sync.Mutex
	n    map[string]int
}

func (c *errorCounts) add(call string, err error) {
	if err == nil {
		return
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	c.n[call+": "+err.Error()]++
}

func (c *errorCounts) take() map[string]int {
	c.lock.Lock()
	defer c.lock.Unlock()
	taken := c.n
	c.n = map[string]int{}
	return taken
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "restart:", err)
		os.Exit(1)
	}
}

func connect(endpoint string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: strings.Split(endpoint, ","), DialTimeout: 20 * time.Second, Logger: zap.NewNop()})
	must(err)
	return client
}

// watch returns the keys of one watch, until it ends.
func watch(client *clientv3.Client) <-chan string {
	keys := make(chan string, 16)
	events := client.Watch(context.Background(), "seen/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-events
	go func() {
		defer close(keys)
		for response := range events {
			for _, event := range response.Events {
				keys <- string(event.Kv.Key)
			}
		}
	}()
	return keys
}

func keepAlive(client *clientv3.Client, counts *errorCounts) {
	lease, err := client.Grant(context.Background(), 60)
	must(err)
	answers, err := client.KeepAlive(context.Background(), lease.ID)
	must(err)
	go func() {
		for range answers {
		}
		counts.add("keepalive", errors.New("ended"))
	}()
}

// A caller makes one call after another.  The channel signals that a call has ended.
type caller chan struct{}

// repeat pauses briefly after an error: we want to know which errors occur, not how fast we can
// retry.
func repeat(counts *errorCounts, name string, call func() error) caller {
	ended := make(caller, 1)
	go func() {
		for {
			if err := call(); err != nil {
				counts.add(name, err)
				time.Sleep(time.Millisecond)
			}
			select {
			case ended <- struct{}{}:
			default:
			}
		}
	}()
	return ended
}

// awaitCalls waits for the calls in progress.  gRPC retries a refused call only once, so a put
// that one stop has refused must not run into the next stop.
func awaitCalls(callers []caller) {
	for _, ended := range callers {
		select {
		case <-ended:
		default:
		}
	}
	for _, ended := range callers {
		<-ended
	}
}

func use(client *clientv3.Client, key string, counts *errorCounts) []caller {
	put := repeat(counts, "put", func() error {
		_, err := client.Put(context.Background(), key, "value")
		return err
	})
	get := repeat(counts, "get", func() error {
		_, err := client.Get(context.Background(), key)
		return err
	})
	return []caller{put, get}
}

func main() {
	n, err := strconv.Atoi(os.Args[2])
	must(err)
	counts := &errorCounts{n: map[string]int{}}
	watches := make([]<-chan string, n)
	var callers []caller
	for i := range watches {
		client := connect(os.Args[1])
		watches[i] = watch(client)
		keepAlive(client, counts)
		callers = append(callers, use(client, "busy/"+strconv.Itoa(i), counts)...)
	}
	repeat(counts, "new get", func() error {
		client := connect(os.Args[1])
		defer client.Close()
		_, err := client.Get(context.Background(), "busy/0")
		return err
	})
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		ended := 0
		for _, keys := range watches {
			open := true
			for key := ""; open && key != lines.Text(); {
				key, open = <-keys
			}
			if !open {
				ended++
			}
		}
		awaitCalls(callers)
		must(json.NewEncoder(os.Stdout).Encode(map[string]any{"watches ended": ended, "errors": counts.take()}))
	}
}

// survive.go - what the clients of some servers see while another one fails.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const raisers = 2 // of the counter, at each endpoint

// tally counts responses.  The first key's version counts puts, and the second key's value raises.
type tally struct {
	sync.Mutex
	putKey, counterKey   string
	puts, raises, failed int64
	pause                time.Duration
}

// succeeded notes a response, and the time since `last`, the endpoint's previous success.
func (t *tally) succeeded(err error, count *int64, last *time.Time) bool {
	completed.Add(1)
	t.Lock()
	defer t.Unlock()
	if err != nil {
		if t.failed++; t.failed == 1 {
			log.Print("the first error: ", err)
		}
		return false
	}
	now := time.Now()
	t.pause, *last = max(t.pause, now.Sub(*last)), now
	*count++
	return true
}

func number(text []byte) int64 {
	return must(strconv.ParseInt(string(text), 10, 64))
}

// A transaction that ran twice would report a failed comparison, although it has raised the counter.
func (t *tally) raise(running context.Context, client *clientv3.Client, last *time.Time) {
	var seen, conflicts int64
	for running.Err() == nil {
		response, err := client.Txn(ctx).
			If(clientv3.Compare(clientv3.Value(t.counterKey), "=", fmt.Sprint(seen))).
			Then(clientv3.OpPut(t.counterKey, fmt.Sprint(seen+1))).Else(clientv3.OpGet(t.counterKey)).Commit()
		if err == nil && !response.Succeeded {
			t.succeeded(nil, &conflicts, last)
			seen = number(response.Responses[0].GetResponseRange().Kvs[0].Value)
		} else if t.succeeded(err, &t.raises, last) {
			seen++
		}
	}
}

// etcd drops writes while its leader changes, so no put waits for another.
func survive() figures {
	run := fmt.Sprint(time.Now().UnixNano())
	t := tally{putKey: "survive/puts/" + run, counterKey: "survive/counter/" + run}
	var clients []*clientv3.Client
	for _, endpoint := range endpoints {
		clients = append(clients, connect(endpoint, *tokenFile).Client)
	}
	must(clients[0].Put(ctx, t.counterKey, "0"))
	running, stop := context.WithCancel(ctx)
	var requests sync.WaitGroup
	for _, client := range clients {
		last := time.Now()
		for range raisers {
			requests.Go(func() { t.raise(running, client, &last) })
		}
		requests.Go(func() {
			for ticks := time.Tick(time.Duration(1e9 / *rate)); running.Err() == nil; <-ticks {
				requests.Go(func() {
					_, err := client.Put(ctx, t.putKey, "")
					t.succeeded(err, &t.puts, &last)
				})
			}
		})
	}
	fmt.Println("ready")
	must(io.Copy(io.Discard, os.Stdin))
	t.Lock()
	pause := t.pause // a write that etcd has dropped times out long after the others
	t.Unlock()
	stop()
	requests.Wait()
	puts := must(clients[0].Get(ctx, t.putKey)).Kvs[0].Version
	raises := number(must(clients[0].Get(ctx, t.counterKey)).Kvs[0].Value)
	return figures{
		"operations": float64(t.puts + t.raises),
		"pause_ms":   pause.Seconds() * 1000,
		"failed":     float64(t.failed),
		"miscounted": math.Abs(float64(puts-t.puts)) + math.Abs(float64(raises-t.raises)),
	}
}

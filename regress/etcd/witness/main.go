// witness writes new keys and watches them, with one client of etcd's library and one watch for its whole life.
//
// For each line on its standard input, it waits for five more acknowledged writes. Then it compares all acknowledged
// writes, the stored keys and the watch's events, and prints a line that begins with "ok". At a difference, it exits.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const patience = 5 * time.Minute

type witness struct {
	client       *clientv3.Client
	prefix       string
	delivered    chan *clientv3.Event
	acknowledged map[string]int64 // the revision of each key
	events       []*clientv3.Event
	attempts     int
	failures     int // since the last check, like longest
	longest      time.Duration
}

// retry pauses before each attempt, which also limits the rate of writes.
func retry[T any](what string, attempt func(context.Context) (T, error)) T {
	for began := time.Now(); ; {
		time.Sleep(200 * time.Millisecond)
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		result, err := attempt(ctx)
		cancel()
		if err == nil {
			return result
		}
		log.Printf("%s: %v", what, err)
		if time.Since(began) > patience {
			log.Fatalf("no %s has worked for %v", what, patience)
		}
	}
}

// write never repeats a key, because a put that failed may still take effect.
func (w *witness) write() {
	began, before, key := time.Now(), w.attempts, ""
	response := retry("put", func(ctx context.Context) (*clientv3.PutResponse, error) {
		w.attempts++
		key = fmt.Sprint(w.prefix, w.attempts)
		return w.client.Put(ctx, key, key)
	})
	w.acknowledged[key] = response.Header.Revision
	w.failures += w.attempts - before - 1
	w.longest = max(w.longest, time.Since(began))
}

// watch reads all the time, because the client drops a watch's last error if nobody waits for it.
func (w *witness) watch(from int64) {
	for response := range w.client.Watch(context.Background(), w.prefix, clientv3.WithPrefix(), clientv3.WithRev(from)) {
		if err := response.Err(); err != nil {
			log.Fatalf("the watch has failed: %v", err)
		}
		for _, event := range response.Events {
			w.delivered <- event
		}
	}
	log.Fatal("the watch has ended")
}

func (w *witness) receive(count int) {
	for len(w.events) < count {
		select {
		case event := <-w.delivered:
			w.events = append(w.events, event)
		case <-time.After(patience):
			log.Fatalf("the watch has delivered only %d of %d events", len(w.events), count)
		}
	}
}

func (w *witness) check() {
	for range 5 {
		w.write()
	}
	stored := retry("get", func(ctx context.Context) (*clientv3.GetResponse, error) {
		return w.client.Get(ctx, w.prefix, clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortAscend))
	}).Kvs
	revisions := map[string]int64{}
	for _, kv := range stored {
		if kv.Version != 1 || string(kv.Value) != string(kv.Key) {
			log.Fatalf("nobody wrote this: %v", kv)
		}
		revisions[string(kv.Key)] = kv.ModRevision
	}
	for key, revision := range w.acknowledged {
		if revisions[key] != revision {
			log.Fatalf("%s was acknowledged at revision %d, but has %d", key, revision, revisions[key])
		}
	}
	w.receive(len(stored))
	for i, kv := range stored {
		if w.events[i].Kv.String() != kv.String() {
			log.Fatalf("event %d is %v, but the database has %v", i, w.events[i], kv)
		}
	}
	fmt.Printf("ok: %d writes in all, %d new failures, longest pause %.1f s\n", len(w.acknowledged), w.failures, w.longest.Seconds())
	w.failures, w.longest = 0, 0
}

func main() {
	var files transport.TLSInfo
	endpoints := flag.String("endpoints", "", "addresses, separated by commas")
	user := flag.String("user", "", "NAME:PASSWORD")
	flag.StringVar(&files.TrustedCAFile, "cacert", "", "verifies the servers")
	flag.StringVar(&files.CertFile, "cert", "", "the client's certificate")
	flag.StringVar(&files.KeyFile, "key", "", "its key")
	flag.Parse()
	// The times are kube-apiserver's.
	config := clientv3.Config{Endpoints: strings.Split(*endpoints, ","), Logger: zap.NewNop(),
		DialTimeout: 20 * time.Second, DialKeepAliveTime: 30 * time.Second, DialKeepAliveTimeout: 10 * time.Second}
	config.Username, config.Password, _ = strings.Cut(*user, ":")
	if files.TrustedCAFile != "" {
		var err error
		if config.TLS, err = files.ClientConfig(); err != nil {
			log.Fatal(err)
		}
	}
	w := witness{prefix: fmt.Sprintf("/shop/%d/", os.Getpid()), acknowledged: map[string]int64{}}
	w.client = retry("connection", func(context.Context) (*clientv3.Client, error) { return clientv3.New(config) })
	first := retry("get", func(ctx context.Context) (*clientv3.GetResponse, error) { return w.client.Get(ctx, w.prefix) })
	w.delivered = make(chan *clientv3.Event, 100_000)
	go w.watch(first.Header.Revision + 1)
	asked := make(chan bool)
	go func() {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			asked <- true
		}
		os.Exit(0)
	}()
	for {
		select {
		case <-asked:
			w.check()
		default:
			w.write()
		}
	}
}

// main.go - t4-bench-go: load from etcd's own Go client.
//
// It checks every response, prints its figures as JSON, and exits with status 1 on any error.
//
//	requests.go  one kind of request at full speed
//	plane.go     the load of a Kubernetes control plane
//	objects.go   its objects
//	direct.go    sends it to the database, as an API server would
//	kube.go      sends it through a real API server
//	idle.go      the load of control planes without nodes
//	giant.go     the load of a very large cluster
//	survive.go   writes during the failure of another server
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
)

const usage = `Usage: t4-bench-go [OPTION]... MODE ENDPOINT[,ENDPOINT]...

Modes:
  fill      writes each key once, in transactions
  get, put  one random key
  update    a compare-and-set of one key and its watch event, one at a time
  range     --range-keys keys with their values
  page      the first --range-keys keys of a list that runs to the last key
  list      the first --range-keys keys of all --namespaces, with their count
  survive   --rate puts a second and a counter's transactions at each endpoint, from "ready" until
            the input ends; reports the longest pause, and counts errors instead of exiting
  probe     --rate puts a second that do not wait for each other, until the input ends;
            prints the time of each acknowledgement
  plane     a control plane; needs an empty database, and uses all endpoints
  reads     gets and lists in a row through --api-server for --seconds, beside --rate writes a second
  idle      control planes without nodes, one for each of --hosts; the same, and needs TLS
  giant     a cluster of --nodes with at least --keys, for --seconds; always stepwise

Options:
`

// The run fails if no request completes, or an event is missing, for this long.
const patience = 2 * time.Minute

var (
	operations = flag.Int("operations", 2000, "operations per round")
	stepwise   = flag.Bool("stepwise", false, `print "ready", then run a round for each line of input`)
	cacert     = flag.String("cacert", "", "use TLS and trust these CAs")
	cert       = flag.String("cert", "", "the client certificate")
	certKey    = flag.String("key", "", "its private key")
	tokenFile  = flag.String("token-file", "", "file with a user's token")

	ctx       = context.Background()
	endpoints []string
	completed atomic.Int64
	paused    atomic.Bool
)

type figures map[string]float64

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func tlsConfig() *tls.Config {
	if *cacert == "" {
		return nil
	}
	return must(transport.TLSInfo{TrustedCAFile: *cacert, CertFile: *cert, KeyFile: *certKey}.ClientConfig())
}

func connect(endpoint, tokenFile string) *kubernetes.Client {
	config := clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop(), TLS: tlsConfig()}
	if tokenFile != "" {
		config.Token = strings.TrimSpace(string(must(os.ReadFile(tokenFile))))
	}
	client := must(kubernetes.New(config))
	must(client.KV.Get(ctx, "/")) // opens the connection
	completed.Add(1)
	return client
}

// inParallel calls do(0) to do(n-1), at most `workers` at a time.
func inParallel(workers, n int, do func(int)) {
	var group sync.WaitGroup
	var next atomic.Int64
	for range workers {
		group.Go(func() {
			for i := int(next.Add(1)); i <= n; i = int(next.Add(1)) {
				do(i - 1)
				completed.Add(1)
			}
		})
	}
	group.Wait()
}

type latencies struct {
	sync.Mutex
	all []time.Duration
}

func (l *latencies) add(d time.Duration) {
	completed.Add(1)
	l.Lock()
	defer l.Unlock()
	l.all = append(l.all, d)
}

func (l *latencies) report(prefix string, out figures) {
	n := len(l.all)
	out[prefix+"operations"] = float64(n)
	if n == 0 {
		return
	}
	slices.Sort(l.all)
	for name, i := range map[string]int{"p50_us": n / 2, "p99_us": n * 99 / 100, "max_us": n - 1} {
		out[prefix+name] = float64(l.all[i].Microseconds())
	}
}

// etcd's client retries forever.  A deadline on each request would add to the measured work.
func watchdog() {
	for {
		before := completed.Load()
		time.Sleep(patience)
		if completed.Load() == before && !paused.Load() {
			log.Fatalf("%s has not responded for %v", endpoints[0], patience)
		}
	}
}

func run(round func() figures) {
	completed.Add(1)
	paused.Store(false)
	began := time.Now()
	out := round()
	out["seconds"] = time.Since(began).Seconds()
	out["ops_per_s"] = out["operations"] / out["seconds"]
	paused.Store(true)
	fmt.Printf("%s\n", must(json.Marshal(out)))
}

func runSteps(round func(line string) figures) {
	paused.Store(true)
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		run(func() figures { return round(lines.Text()) })
	}
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("t4-bench-go: ")
	flag.Usage = func() {
		fmt.Fprint(os.Stderr, usage)
		flag.PrintDefaults()
		os.Exit(2)
	}
	flag.Parse()
	if flag.NArg() != 2 {
		flag.Usage()
	}
	if min(*operations, *connections, *keys, *rangeKeys, *nodeCount, *podCount) < 1 || *rate <= 0 ||
		min(*inFlight, *valueSize) < 0 {
		log.Fatal("counts, sizes and the rate must be positive")
	}
	if _, known := randomQuarters[*values]; !known {
		log.Fatal("--values must be same, quarter or random")
	}
	if flag.Arg(0) == "range" && *rangeKeys > *keys {
		log.Fatal("--range-keys is more than --keys")
	}
	endpoints = strings.Split(flag.Arg(1), ",")
	go watchdog()
	var round func() figures
	switch mode := flag.Arg(0); {
	case mode == "plane":
		round = newPlane().round
	case mode == "idle":
		runIdle()
		return
	case mode == "giant":
		runGiant()
		return
	case mode == "probe":
		sendProbes()
		return
	case mode == "reads":
		round = newKube().readInARow
	case mode == "update":
		round = prepareUpdates()
	case mode == "survive":
		round = survive
	case mode == "fill":
		round = fill
	case requests[mode] != nil:
		round = prepareRequests(requests[mode])
	default:
		flag.Usage()
	}
	if !*stepwise {
		run(round)
		return
	}
	runSteps(func(string) figures { return round() })
}

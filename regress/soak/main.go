// SPDX-License-Identifier: Apache-2.0

// soak runs a t4 cluster under faults and operations, and checks it against one history.
package main

import (
	"flag"
	"fmt"
	"maps"
	"math/rand"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

var (
	t4Bin     = flag.String("t4", "t4", "the program")
	oldBin    = flag.String("old-t4", "", "another version; each start then picks one of the two")
	azurite   = flag.String("azurite", "azurite-blob", "the program, for stories with a standby")
	seed      = flag.Int64("seed", 1, "seed of the first round; the next rounds count up")
	rounds    = flag.Int("rounds", 1, "rounds, each with a new cluster")
	duration  = flag.Duration("time", 60*time.Second, "time under faults in each round")
	servers   = flag.Int("servers", 0, "0: 3, 2 or 5 by the seed")
	workDir   = flag.String("dir", os.TempDir(), "for data and logs; failed rounds stay there")
	faults    = flag.String("faults", "", "only these faults, separated by commas; -NAME leaves one out")
	ops       = flag.String("ops", "", "the same for operations")
	extra     = flag.String("flags", "", "more flags for the servers, separated by blanks")
	ignore    = flag.String("ignore", "", "kinds of findings that are known, separated by commas: they are only counted")
	wait      = flag.String("member-wait", "", "forever or 12s; default: by the seed")
	fleet     = flag.String("fleet", "", "yes or no; default: by the seed")
	elections = flag.String("elections", "", "lock, majority, or both with switches; default: by the seed")
	story     = flag.String("story", "", "fixed steps instead of random faults; implies -plain")
	plain     = flag.Bool("plain", false, "no seal, users, replica or fleet, and the default --member-wait")
	first     = flag.Bool("first", false, "exit at the first finding")
	keep      = flag.Bool("keep", false, "also keep the folders of rounds without a finding")
	inside    = flag.String("inside", "", "internal: the namespace")
)

const (
	hubIP      = "10.77.0.1"
	s3Port     = "9000"
	azurePort  = "9001"
	clientPort = "3379"
	maxServers = 6
	cloneSlot  = maxServers // the namespace after those of the servers
)

// must is for failures of this program, which say nothing about t4.
func must(err error) {
	if err != nil {
		panic(err)
	}
}

func stamp() string { return time.Now().UTC().Format("15:04:05.000") }

func sh(script string) error {
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %v: %s", script, err, out)
	}
	return nil
}

// One namespace holds this program and a bridge. Each server has another one.
func outer() int {
	ns := fmt.Sprintf("soak%d", os.Getpid())
	up := fmt.Sprintf("ip netns add %[1]s; ip -n %[1]s link set lo up; ip -n %[1]s link add br0 type bridge; ip -n %[1]s addr add %[2]s/24 dev br0; ip -n %[1]s link set br0 up\n", ns, hubIP)
	down := "ip netns del " + ns + " || true\n"
	for i := 0; i <= cloneSlot; i++ {
		up += fmt.Sprintf("ip netns add %[1]s-%[2]d; ip -n %[1]s link add name v%[2]d type veth peer name eth0 netns %[1]s-%[2]d; ip -n %[1]s link set v%[2]d master br0 up; ip -n %[1]s-%[2]d addr add 10.77.0.1%[2]d/24 dev eth0; ip -n %[1]s-%[2]d link set eth0 up; ip -n %[1]s-%[2]d link set lo up\n", ns, i)
		down += fmt.Sprintf("ip netns del %s-%d || true\n", ns, i)
	}
	defer sh(down)
	if err := sh(up); err != nil {
		fmt.Println("cannot create network namespaces; this needs root and iproute2:", err)
		return 2
	}
	self, _ := os.Executable()
	c := exec.Command("ip", append([]string{"netns", "exec", ns, self, "-inside", ns}, os.Args[1:]...)...)
	c.Stdout, c.Stderr = os.Stdout, os.Stderr
	sig := make(chan os.Signal, 1)
	signal.Notify(sig, syscall.SIGINT, syscall.SIGTERM)
	must(c.Start())
	go func() { <-sig; c.Process.Kill() }() // the servers die with their parent
	c.Wait()
	return c.ProcessState.ExitCode()
}

type round struct {
	seed        int64
	dir         string
	log         *os.File
	s3          *store
	nodes       []*node // of all sites
	primary     *site
	flags       []string
	sealed      bool
	auth        bool
	replica     bool // the last server is one
	h           *history
	stop        atomic.Bool // faults and operations
	done        atomic.Bool // clients
	over        atomic.Bool // watchers
	mu          sync.Mutex
	counts      map[string]int
	found       map[string]int
	token       atomic.Value
	loginMu     sync.Mutex
	uniq        atomic.Int64
	forever     bool       // restarted servers wait for silent members without a limit
	diskMu      sync.Mutex // held from a disk's fault until its server has caught up
	silences    []*span    // a nemesis kept a server from answering
	badDisks    []*span
	copies      []copyOf
	keyN        int
	openLoads   map[string]bool // modules whose load has an unknown outcome; only for versions()
	size        int
	mayHaveLost map[string]bool // by database: a server went on alone while a disk was bad
	url         string          // of the workloads' database
	database    string          // its name in a fleet, or ""
	tenants     []*tenant       // its neighbours
	elections   string          // lock, majority or both
	wantsVotes  atomic.Bool     // the flag of servers that start now
	stage       sync.RWMutex    // a directed fault excludes all other faults and operations
}

func (r *round) isFleet() bool { return r.database != "" }

func (r *round) say(f string, a ...any) { fmt.Fprintf(r.log, stamp()+" "+f+"\n", a...) }
func (r *round) count(what string)      { r.mu.Lock(); r.counts[what]++; r.mu.Unlock() }

func (r *round) fail(kind, f string, a ...any) {
	if strings.Contains(","+*ignore+",", ","+kind+",") {
		r.count("known:" + kind)
		return
	}
	r.mu.Lock()
	r.found[kind]++
	n := r.found[kind]
	r.mu.Unlock()
	if n <= 20 {
		r.say("FAULT %s: %s", kind, fmt.Sprintf(f, a...))
	}
	if n <= 2 {
		fmt.Printf("%s seed %d FAULT %s: %.700s\n", stamp(), r.seed, kind, fmt.Sprintf(f, a...))
	}
	if *first {
		os.Exit(1)
	}
}

func pick[T any](g *rand.Rand, xs ...T) T { return xs[g.Intn(len(xs))] }
func nap(g *rand.Rand, lo, hi int)        { time.Sleep(time.Duration(lo+g.Intn(hi-lo+1)) * time.Millisecond) }

func tally(m map[string]int) string {
	var s []string
	for k, v := range m {
		s = append(s, fmt.Sprintf("%s=%d", k, v))
	}
	sort.Strings(s)
	return strings.Join(s, " ")
}

// repeat calls fn in the background, with random numbers of its own.
func repeat(g *rand.Rand, wg *sync.WaitGroup, until *atomic.Bool, fn func(*rand.Rand)) {
	own := rand.New(rand.NewSource(g.Int63()))
	wg.Go(func() {
		for !until.Load() {
			fn(own)
		}
	})
}

func (r *round) chooseSettings(g *rand.Rand) {
	n := pick(g, 3, 3, 3, 2, 5)
	if *servers != 0 {
		n = *servers
	}
	if r.elections = *elections; r.elections == "" {
		r.elections = "lock"
		if n > 2 && *oldBin == "" {
			r.elections = pick(g, "lock", "majority", "both", "both")
		}
	} else if r.mayVote() {
		n = max(n, 3)
	}
	r.sealed, r.auth = g.Intn(3) == 0, g.Intn(2) == 0
	r.flags = append([]string{
		"--checkpoint-interval=" + pick(g, "100ms", "300ms", "1s", "3s"),
		"--history-retention=" + pick(g, "0", "2s", "10s", "1h"),
		"--upload-max-age=" + pick(g, "10ms", "200ms", "2s", "10s"),
		"--wal-keep-bytes=" + pick(g, "0", "0", "1GiB"),
		"--leadership-lease=" + pick(g, "1s", "2s"),
		"--memory-limit=" + pick(g, "0", "64MiB", "128MiB"), // small memtables reach the engine
	}, strings.Fields(*extra)...)
	if *story == "promotion" { // rejoin saves only the writes that the old site's log still has
		r.flags[1] = "--history-retention=1h"
	}
	r.size, r.replica = n, n > 2 && g.Intn(4) == 0
	if *plain {
		r.sealed, r.auth, r.replica = false, false, false
	}
	if r.elections == "lock" && !*plain {
		r.flags = slices.Insert(r.flags, 0, "--follower-wait-mode="+pick(g, "quorum", "quorum", "quorum", "all", "none"))
	} else if r.mayVote() {
		r.replica = r.replica && n > 3
		r.wantsVotes.Store(r.elections == "majority" || g.Intn(2) == 0)
	}
	if r.forever = r.seed%3 != 0 && !*plain; *wait != "" {
		r.forever = *wait == "forever"
	}
	if *fleet == "yes" || (*fleet == "" && *oldBin == "" && !*plain && r.seed%4 == 0) {
		r.database = "soak"
		r.flags = append([]string{"--fleet", "--initial-access=open", "--serve-branches", "--database-domain=" + domain, "--sleep-after=" + pick(g, "200ms", "500ms", "1s")}, r.flags...)
	}
}

func runRound(seed int64) bool {
	g := rand.New(rand.NewSource(seed))
	r := &round{seed: seed, dir: filepath.Join(*workDir, fmt.Sprintf("soak-%d", seed)), url: storeURL,
		openLoads: map[string]bool{}, mayHaveLost: map[string]bool{}, counts: map[string]int{}, found: map[string]int{}}
	os.RemoveAll(r.dir)
	must(os.MkdirAll(r.dir, 0o755))
	r.log, _ = os.Create(r.dir + "/soak.log")
	s3log, _ := os.Create(r.dir + "/s3.log")
	defer r.log.Close()
	defer s3log.Close()
	r.h = newHistory(r)
	r.token.Store("")
	r.s3 = &store{obj: map[string]*object{}, faults: map[string]*storeFault{}, rnd: rand.New(rand.NewSource(seed)), log: s3log}
	l, err := net.Listen("tcp", hubIP+":"+s3Port)
	must(err)
	srv := &http.Server{Handler: r.s3}
	go srv.Serve(l)
	defer srv.Close()

	r.chooseSettings(g)
	n := r.size
	about := fmt.Sprintf("seed %d: %d servers elections=%s sealed=%v auth=%v replica=%v forever=%v %s", seed, n, r.elections, r.sealed, r.auth, r.replica, r.forever, strings.Join(r.flags, " "))
	r.say("%s", about)
	fmt.Println(stamp(), about)
	if r.sealed {
		r.writeKeys(0)
	}
	r.primary = r.addSite(storeURL)
	hasStandby := stories[*story].hasStandby
	if hasStandby {
		defer r.startAzurite()()
		r.primary.other = r.addSite(azureURL)
		r.primary.other.other = r.primary
	}
	together(r.primary.nodes, (*node).start)
	if (!r.isFleet() || r.setUpFleet(g)) && r.waitReady(40*time.Second) && r.setUp() && (!hasStandby || r.startStandby()) {
		var clients, watchers sync.WaitGroup
		for _, x := range r.nodes {
			repeat(g, &watchers, &r.over, r.fullWatcher(x))
			repeat(g, &clients, &r.done, r.readerAt(x))
			for range 6/len(r.nodes) + 1 { // each stays with one server, so that a dead one does not stop the load
				repeat(g, &clients, &r.done, func(g *rand.Rand) { r.writer(g, x) })
			}
		}
		repeat(g, &watchers, &r.over, r.roamingWatcher)
		for _, w := range []func(*rand.Rand){r.versions, r.counter, r.counter, r.leaser, r.leaser, r.locker, r.locker, r.locker, r.users} {
			repeat(g, &clients, &r.done, w)
		}
		if r.isFleet() {
			for _, x := range r.nodes {
				repeat(g, &clients, &r.done, func(g *rand.Rand) { r.burst(g, x) })
			}
			repeat(g, &clients, &r.done, r.trespass)
		}
		if *story != "" {
			stories[*story].steps(r, g)
		} else {
			r.randomFaults(g, *faults, *ops)
		}
		r.say("faults have ended")
		r.diskMu.Lock() // the last bad disk may need another restart
		healed := r.waitReady(75*time.Second) && (!r.mayVote() || r.settle() != nil)
		r.done.Store(true)
		clients.Wait()
		if healed {
			r.finalChecks()
			r.checkTenants()
		}
		r.over.Store(true)
		watchers.Wait()
		r.checkJumps()
		r.checkAlarms()
		r.h.check()
		if healed {
			r.offlineChecks()
		}
		r.checkLosses()
	}
	r.over.Store(true)
	for _, x := range r.nodes {
		if x.cmd != nil {
			x.end(syscall.SIGKILL)
		}
		x.hangUp()
		if r.isFleet() {
			r.counts["sleeps"] += strings.Count(x.log(), " INFO sleeping ")
		}
		x.partition(nil, nil)
		r.counts["switches"] += strings.Count(x.log(), " elects the leader")
	}
	r.excuseLoss()
	fmt.Printf("%s seed %d done: %s\n", stamp(), seed, tally(r.counts))
	if len(r.found) == 0 {
		if !*keep {
			os.RemoveAll(r.dir)
		}
		return true
	}
	r.s3.dump(r.dir + "/bucket")
	fmt.Printf("%s seed %d FAILED: %s; see %s\n", stamp(), seed, tally(r.found), r.dir)
	return false
}

func checkChoice(name string, choices ...string) {
	if value := flag.Lookup(name).Value.String(); value != "" && !slices.Contains(choices, value) {
		fmt.Printf("-%s must be one of: %s\n", name, strings.Join(choices, ", "))
		os.Exit(2)
	}
}

func main() {
	flag.Parse()
	checkChoice("member-wait", "forever", "12s")
	checkChoice("fleet", "yes", "no")
	checkChoice("elections", "lock", "majority", "both")
	checkChoice("story", slices.Sorted(maps.Keys(stories))...)
	if _, err := findKubernetes(); stories[*story].hasKubernetes && err != nil {
		fmt.Println("this story needs kube-apiserver in PATH or in T4_KUBE_APISERVER:", err)
		os.Exit(2)
	}
	*plain = *plain || *story != ""
	if *inside == "" {
		os.Exit(outer())
	}
	status := 0
	for i := 0; i < *rounds; i++ {
		if !runRound(*seed + int64(i)) {
			status = 1
		}
	}
	os.Exit(status)
}

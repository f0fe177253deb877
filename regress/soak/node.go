// SPDX-License-Identifier: Apache-2.0

package main

// The servers: their processes, their network, and commands against them.

import (
	"context"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

// The clients are plain gRPC, so nothing is repeated behind the checker's back.
type node struct {
	r             *round
	site          *site
	i             int
	name, ip, dir string
	member        string           // its --name, which a clone shares with its original
	conn          *grpc.ClientConn // to the workloads' database
	server        *grpc.ClientConn // in a fleet, each request chooses a database
	kv            pb.KVClient
	busy          sync.Mutex // a nemesis owns the process
	netBusy       sync.Mutex
	mu            sync.Mutex
	cmd           *exec.Cmd
	exited        chan struct{}
	expected      *atomic.Bool
	exits         int
	images        []string    // [busy] earlier states of its disk, oldest first
	damaged       atomic.Bool // it may stop at any time, when it meets a flipped bit
	moved         atomic.Bool
	twin          atomic.Pointer[node] // its clone or its original
	flags         []string             // [busy] beside those of the round
	born          time.Time            // of a clone
}

func dial(addr, host string) *grpc.ClientConn {
	c, _ := grpc.NewClient("passthrough:///"+addr, grpc.WithAuthority(host), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(), grpc.WithDisableRetry(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1, MaxDelay: 50 * time.Millisecond}, MinConnectTimeout: 2 * time.Second}))
	return c
}

func newNode(r *round, i int) *node {
	x := &node{r: r, site: r.primary, i: i, name: fmt.Sprint("n", i), ip: fmt.Sprint("10.77.0.1", i)}
	x.member, x.dir = x.name, r.dir+"/"+x.name
	x.connect(x.addr(), r.database)
	return x
}

func (x *node) connect(addr, database string) {
	host := addr
	if database != "" {
		host = database + "." + domain
	}
	x.conn, x.server = dial(addr, host), dial(addr, addr)
	x.kv = pb.NewKVClient(x.conn)
}

func (x *node) hangUp() { x.conn.Close(); x.server.Close() }

// asOwner is for requests about the servers themselves, which a fleet takes only in its catalog.
func (r *round) asOwner() (context.Context, context.CancelFunc) {
	if r.isFleet() {
		return selecting(catalog, "")
	}
	return r.ctx(patience)
}

func (x *node) clientFlags() []string {
	return []string{"--endpoints=" + x.addr(), "--command-timeout=15s"}
}

func (x *node) addr() string { return x.ip + ":" + clientPort }
func (x *node) ns() string   { return fmt.Sprintf("%s-%d", *inside, x.i) }

func (r *round) env(who string) []string {
	e := []string{"PATH=" + os.Getenv("PATH"), "LD_LIBRARY_PATH=" + os.Getenv("LD_LIBRARY_PATH"), "HOME=" + r.dir, "TMPDIR=" + r.dir, "T4TEST_NEW_PREFIX=1",
		"T4_S3_ENDPOINT=http://" + hubIP + ":" + s3Port, "T4_S3_REGION=us-east-1", "T4_S3_ACCESS_KEY_ID=" + who, "T4_S3_SECRET_ACCESS_KEY=soak", "AWS_EC2_METADATA_DISABLED=true",
		"AZURE_STORAGE_SERVICE_ENDPOINT=" + azureEndpoint, "AZURE_STORAGE_KEY=" + encode([]byte(azureKey))}
	if r.sealed {
		e = append(e, "T4_OBJECT_STORE_ENCRYPTION_KEY_FILE="+r.dir+"/seal.keys")
	}
	return e
}

const storeURL = "s3://soak/db"

// launch keeps its thread until the child ends, because the death signal follows the thread.
func launch(c *exec.Cmd) chan struct{} {
	started, exited := make(chan struct{}), make(chan struct{})
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	go func() {
		runtime.LockOSThread()
		must(c.Start())
		close(started)
		c.Wait()
		close(exited)
	}()
	<-started
	return exited
}

func (x *node) start() {
	r, bin := x.r, *t4Bin
	if *oldBin != "" && rand.Intn(2) == 0 {
		bin = *oldBin
	}
	args := append([]string{"netns", "exec", x.ns(), bin, "run", "--name=" + x.member, "--data-dir=" + x.dir, "--listen=" + x.addr(),
		"--peer-listen=" + x.ip + ":3380", "--metrics-addr=" + x.ip + ":3381", "--object-store=" + x.site.url, "--segment-size=1MiB", "--bcrypt-cost=4",
		"--call-key-prefix=/_call/", "--watch-progress-notify-interval=100ms", "--object-store-timeout=4s", "--shutdown-grace=1s"}, r.flags...)
	if args = append(args, x.flags...); r.wantsVotes.Load() {
		args = append(args, "--elections=majority")
	}
	if r.sealed {
		args = append(args, "--plugin-option=seal.refresh=1s")
	}
	if r.replica && x.member == r.nodes[r.size-1].name {
		args = append(args, "--replica")
	}
	if r.forever {
		args = append(args, "--member-wait=forever")
	}
	if x.moved.Load() {
		args = append(args, "--moved")
	}
	log, _ := os.OpenFile(x.dir+".log", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	defer log.Close()
	fmt.Fprintf(log, "=== %s start %s\n", stamp(), bin)
	c := exec.Command("ip", args...)
	c.Env, c.Stderr, c.Dir = r.env(x.name), log, r.dir
	expected := new(atomic.Bool)
	x.mu.Lock()
	exited := launch(c)
	x.cmd, x.exited, x.expected = c, exited, expected
	x.mu.Unlock()
	r.say("%s started", x.name)
	go func() { // a supervisor
		<-exited
		r.say("%s ended: %v", x.name, c.ProcessState)
		if x.i != cloneSlot {
			go x.silenceWhileDown()
		}
		if ws := c.ProcessState.Sys().(syscall.WaitStatus); ws.Signaled() && ws.Signal() != syscall.SIGKILL && ws.Signal() != syscall.SIGTERM &&
			!(x.damaged.Load() && strings.Contains(x.tail(1), "the next start rebuilds it")) {
			r.fail("crash", "%s: %v: %s", x.name, c.ProcessState, x.tail(4))
		} else if !expected.Load() && !x.hadToStop() {
			r.fail("exit", "%s: %v: %s", x.name, c.ProcessState, x.tail(3))
		}
		if expected.Load() || x.i == cloneSlot {
			return
		}
		time.Sleep(time.Second)
		x.busy.Lock()
		defer x.busy.Unlock()
		if x.exits++; x.cmd == c && !expected.Load() && x.exits < 40 {
			x.start()
		}
	}()
}

// hadToStop is true if the server has stopped by itself, and its log gives a true reason.
func (x *node) hadToStop() bool {
	life := x.log()
	life = life[max(0, strings.LastIndex(life, "=== ")):]
	for line := range strings.Lines(life) {
		if x.damaged.Load() && strings.Contains(line, "the next start rebuilds it") {
			x.r.count("crashed-for-damage")
			return true
		}
		if !strings.Contains(line, " ERROR ") {
			continue
		}
		if twin := x.twin.Load(); twin != nil && strings.Contains(line, twin.ip) && x.mayYieldTo(twin) {
			x.r.count("stopped-for-twin")
			return true
		}
		if x.damaged.Load() && strings.Contains(line, "damaged") && strings.Contains(line, "start the server again") {
			x.r.count("stopped-for-damage")
			return true
		}
	}
	return false
}

// An original yields to its clone only if a fault may have kept them apart.
func (x *node) mayYieldTo(twin *node) bool {
	return x.i == cloneSlot || len(x.r.during(&x.r.silences, twin.born, time.Now())) > 0
}

func (x *node) log() string {
	b, _ := os.ReadFile(x.dir + ".log")
	return string(b)
}

func (x *node) tail(n int) string {
	l := strings.Split(strings.TrimSpace(x.log()), "\n")
	return strings.Join(l[max(0, len(l)-n):], " | ")
}

func (x *node) signal(s syscall.Signal) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.cmd.Process.Signal(s)
}

func (x *node) wait(d time.Duration) bool {
	select {
	case <-x.exited:
		return true
	case <-time.After(d):
		return false
	}
}

func (x *node) end(s syscall.Signal) {
	x.expected.Store(true)
	x.r.say("%s gets %v", x.name, s)
	x.signal(s)
	if !x.wait(60 * time.Second) {
		x.r.fail("stop-hangs", "%s: %s", x.name, x.tail(3))
		x.signal(syscall.SIGKILL)
		<-x.exited
	}
}

// partition drops the packets that come from `in`, and those that go to `out`.
func (x *node) partition(in, out []*node) {
	t := "flush ruleset\ntable ip soak { chain i { type filter hook input priority 0;\n"
	for _, y := range in {
		t += "ip saddr " + y.ip + " drop\n"
	}
	t += "}\nchain o { type filter hook postrouting priority 0;\n"
	for _, y := range out {
		t += "ip daddr " + y.ip + " drop\n"
	}
	nft(x.ns(), t+"}\n}\n")
}

func (r *round) dropBucket(nodes []*node) (heal func()) { return r.dropPort(s3Port, nodes) }

// dropPort drops a port's packets between these servers and this program's namespace. Calls may overlap.
func (r *round) dropPort(port string, nodes []*node) (heal func()) {
	table, in, out := fmt.Sprint("table ip cut", r.uniq.Add(1)), "", ""
	for _, x := range nodes {
		for _, end := range []string{"sport", "dport"} {
			in += fmt.Sprintf("ip saddr %s tcp %s %s drop\n", x.ip, end, port)
			out += fmt.Sprintf("ip daddr %s tcp %s %s drop\n", x.ip, end, port)
		}
	}
	nft(*inside, table+" { chain i { type filter hook input priority 0;\n"+in+"}\nchain o { type filter hook postrouting priority 0;\n"+out+"}\n}\n")
	r.say("port %s drops the packets of %v", port, names(nodes))
	return func() {
		nft(*inside, "delete "+table+"\n")
		r.say("port %s is back for %v", port, names(nodes))
	}
}

func nft(namespace, rules string) {
	c := exec.Command("ip", "netns", "exec", namespace, "nft", "-f", "-")
	c.Stdin = strings.NewReader(rules)
	if out, err := c.CombinedOutput(); err != nil {
		panic(fmt.Sprintf("nft: %v: %s", err, out))
	}
}

var web = &http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// The database "" is the server's own.
func (x *node) page(database, path string) (bool, string) {
	if database != "" {
		path = "/db/" + database + path
	}
	q, err := http.NewRequest("GET", "http://"+x.ip+":3381"+path, nil)
	must(err)
	if token := x.r.token.Load().(string); token != "" && database == x.r.database {
		q.Header.Set("Authorization", token)
	}
	resp, err := web.Do(q)
	if err != nil {
		return false, err.Error()
	}
	defer resp.Body.Close()
	b, _ := io.ReadAll(resp.Body)
	return resp.StatusCode == 200, strings.Join(strings.Fields(string(b)), " ")
}

func (r *round) leader(database string) *node {
	found := make(chan *node, maxServers)
	for _, x := range r.primary.nodes {
		go func() {
			if ok, _ := x.page(database, "/healthz/leader"); ok {
				found <- x
			}
		}()
	}
	select {
	case x := <-found:
		return x
	case <-time.After(200 * time.Millisecond):
		return nil
	}
}

// Every server must be ready, and take a write.
func (r *round) waitReady(d time.Duration) bool {
	why := ""
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		why = ""
		for _, x := range r.primary.nodes {
			if ok, text := x.page("", "/readyz"); !ok {
				why += x.name + ": " + text + "; "
			} else if err := r.put(x, "/probe", 0, 0); err != nil {
				why += x.name + ": " + err.Error() + "; "
			}
		}
		if why == "" {
			return true
		}
	}
	r.fail("no-healing", "%s", why)
	return false
}

func withToken(token string, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	if token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "token", token)
	}
	return ctx, cancel
}

func (r *round) ctx(d time.Duration) (context.Context, context.CancelFunc) {
	return withToken(r.token.Load().(string), d)
}

func login(c *grpc.ClientConn, user, password string) (string, error) {
	ctx, cancel := withToken("", 2*time.Second)
	defer cancel()
	a, err := pb.NewAuthClient(c).Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: password})
	return a.GetToken(), err
}

func has(err error, texts ...string) bool {
	for _, t := range texts {
		if err != nil && strings.Contains(err.Error(), t) {
			return true
		}
	}
	return false
}

// note logs in again if need be, and counts the errors that no fault explains.
func (r *round) note(x *node, err error) {
	if has(err, "invalid auth token", "user name is empty", "revision of auth store is old") && r.loginMu.TryLock() {
		r.say("%s: %v; logging in again", x.name, err)
		if t, err := login(x.conn, "root", "pw"); err == nil {
			r.token.Store(t)
		}
		r.loginMu.Unlock()
	} else if err != nil && !has(err, "DeadlineExceeded", "Unavailable", "Canceled", "compacted", "future revision", "lease not found", "invalid auth token", "session is expired", "RST_STREAM") && err != io.EOF {
		r.say("odd error from %s: %v", x.name, err)
		r.count(fmt.Sprintf("odd[%.90s]", strings.TrimPrefix(err.Error(), "rpc error: code = ")))
	}
}

// t4 runs a command, against server x if there is one.
func (r *round) t4(who string, x *node, args ...string) (string, error) {
	if x != nil {
		if args = append(args, x.clientFlags()...); r.isFleet() {
			args = append(args, "--database="+r.database)
		}
		if r.auth {
			args = append(args, "--user=root:pw")
		}
	}
	limit := 25 * time.Second
	if who == "check" {
		limit = 10 * time.Minute // only against a hang: Azurite takes minutes for a long log
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	c := exec.CommandContext(ctx, *t4Bin, args...)
	c.Env, c.Dir = r.env(who), r.dir
	r.say("> t4 %s", strings.Join(args, " "))
	b, err := c.CombinedOutput()
	out := strings.TrimSpace(string(b))
	r.say("< t4 %s %s: %v: %.400s", args[0], args[1], err, strings.ReplaceAll(out[max(0, len(out)-400):], "\n", " | "))
	if ps := c.ProcessState; ps != nil && ps.ExitCode() < 0 && ctx.Err() == nil {
		r.fail("command-crash", "t4 %v: %v: %s", args, ps, out)
	}
	if err != nil && ctx.Err() != nil {
		out += fmt.Sprintf("\n(the soak killed this command after %v)", limit)
	}
	return out, err
}

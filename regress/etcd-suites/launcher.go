//go:build t4

// launcher.go - the program that the suites start in place of etcd. It runs one t4 server.
//
// It turns etcd's flags into t4's, finds the cluster's bucket, and prints etcd's line once the
// server is ready.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"cmp"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// All servers of one test share this folder. The suites pass on no environment variables.
const state = "/dev/shm/state"

var programs = filepath.Dir(must(os.Executable()))

// These tune etcd's internals. Any other flag reaches t4, which refuses those that it does not know.
var dropped = strings.Fields(`initial-cluster initial-cluster-token initial-cluster-state
	snapshot-count snapshot-catchup-entries heartbeat-interval strict-reconfig-check feature-gates
	compaction-batch-limit compaction-sleep-interval backend-batch-interval backend-batch-limit
	corrupt-check-time compact-hash-check-time`)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func parse(args []string) map[string]string {
	flags := map[string]string{}
	for i := 0; i < len(args); i++ {
		name, value, hasValue := strings.Cut(strings.TrimLeft(args[i], "-"), "=")
		if !hasValue {
			value = "true"
			if i+1 < len(args) && !strings.HasPrefix(args[i+1], "-") {
				i++
				value = args[i]
			}
		}
		flags[name] = value
	}
	return flags
}

// The file in which the server with this peer URL notes its process and its bucket.
func noteOf(url string) string {
	return filepath.Join(state, "peer-"+url[strings.LastIndex(url, ":")+1:])
}

// A data directory keeps its bucket. A new one joins a running server of --initial-cluster, or
// else founds a cluster. As in etcd, founders must have the same token.
func findBucket(flags map[string]string) (bucket string, isNew bool) {
	lock := must(os.Open(state))
	defer lock.Close()
	check(syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))

	prefix := "bucket-" + flags["initial-cluster-token"] + "-"
	link := filepath.Join(flags["data-dir"], "bucket")
	bucket, err := os.Readlink(link)
	if err != nil {
		for _, member := range strings.Split(flags["initial-cluster"], ",") {
			note, _ := os.ReadFile(noteOf(member))
			pid, theirs, found := strings.Cut(string(note), " ")
			if _, err := os.Stat("/proc/" + pid + "/exe"); found && err == nil &&
				(flags["initial-cluster-state"] == "existing" || strings.HasPrefix(filepath.Base(theirs), prefix)) {
				bucket = theirs
			}
		}
		if isNew = bucket == ""; isNew {
			bucket = must(os.MkdirTemp(state, prefix))
		}
		check(os.MkdirAll(flags["data-dir"], 0o700))
		check(os.Symlink(bucket, link))
	}
	note := fmt.Appendf(nil, "%d %s", os.Getpid(), bucket)
	check(os.WriteFile(noteOf(flags["initial-advertise-peer-urls"]), note, 0o600))
	return bucket, isNew
}

func translate(flags map[string]string, probes string) []string {
	add := func(name, value string) { flags[name] = strings.Trim(flags[name]+","+value, ",") }
	if flags["data-dir"] == "" {
		flags["data-dir"] = must(os.MkdirTemp(state, "data"))
	}
	bucket, isNew := findBucket(flags)
	// This is what `etcdutl snapshot restore` leaves.
	restored := filepath.Join(flags["data-dir"], "member/snap/db")
	if _, err := os.Stat(restored); err == nil && isNew {
		flags["from-snapshot"], flags["skip-hash-check"] = restored, "true"
	}
	flags["data-dir"] += "/t4"
	// The clients of such a server accept any certificate.
	if flags["auto-tls"] != "" {
		flags["cert-file"] = programs + "/../tests/fixtures/server.crt"
		flags["key-file"] = programs + "/../tests/fixtures/server.key.insecure"
		delete(flags, "auto-tls")
	}
	if urls := flags["listen-client-http-urls"]; urls != "" {
		add("listen-client-urls", urls)
		delete(flags, "listen-client-http-urls")
	}
	// t4 has no smaller limit, and the tests exceed this one too.
	if n, err := strconv.Atoi(flags["max-request-bytes"]); err == nil && n < 1024 {
		flags["max-request-bytes"] = "1024"
	}
	flags["log-format"] = cmp.Or(flags["log-format"], "json") // etcd's default
	flags["bcrypt-cost"] = cmp.Or(flags["bcrypt-cost"], "4")  // saves time
	add("listen-metrics-urls", "unix:"+probes)

	args := []string{"run", "--object-store=file://" + bucket, "--segment-size=1MiB"}
	for name, value := range flags {
		if !slices.Contains(dropped, name) {
			args = append(args, "--"+name+"="+value)
		}
	}
	return args
}

func announceReadiness(probes string) {
	client := http.Client{Transport: &http.Transport{
		Dial: func(_, _ string) (net.Conn, error) { return net.Dial("unix", probes) },
	}}
	defer client.CloseIdleConnections()
	for ; ; time.Sleep(50 * time.Millisecond) {
		if response, err := client.Get("http://localhost/readyz"); err == nil {
			io.Copy(io.Discard, response.Body)
			response.Body.Close()
			if response.StatusCode == http.StatusOK {
				fmt.Println(`{"level":"info","msg":"ready to serve client requests"}`)
				return
			}
		}
	}
}

func main() {
	// etcd's own proxies run in front of t4.
	if len(os.Args) > 1 && slices.Contains([]string{"--version", "grpc-proxy", "gateway"}, os.Args[1]) {
		check(syscall.Exec(programs+"/real-etcd", os.Args, os.Environ()))
	}
	runtime.GOMAXPROCS(1)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	probes := fmt.Sprintf("%s/%d.sock", state, os.Getpid())
	journal := must(os.Create(fmt.Sprintf("%s/%d.log", state, os.Getpid())))
	server := exec.Command(programs+"/t4", translate(parse(os.Args[1:]), probes)...)
	fmt.Fprintln(journal, server)
	server.Stderr = io.MultiWriter(journal, os.Stderr)
	// A test that kills this process means the server. The signal is tied to the thread.
	runtime.LockOSThread()
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(server.Start())
	go announceReadiness(probes)
	go func() { server.Process.Signal(<-signals) }()
	server.Wait()
	status := server.ProcessState.Sys().(syscall.WaitStatus)
	if status.Signaled() && status.Signal() != syscall.SIGTERM {
		fmt.Fprintln(journal, "t4 crashed:", status.Signal())
	}
	os.Exit(server.ProcessState.ExitCode())
}

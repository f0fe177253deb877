//go:build t4

// store.go - gives each cluster of the suites an object store, through the variable T4_OBJECT_STORE.
//
// build.py copies this file into the framework, as a package that starts all of its servers.
// No flag is changed: the program is a plain link to t4.
//
// SPDX-License-Identifier: Apache-2.0
package t4store

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"go.etcd.io/etcd/pkg/v3/expect"
)

// State is the folder that all servers of one test share. run.py prints the logs in it.
const State = "/dev/shm/state"

// A Server is a process that Start has started.
type Server struct {
	Store string
	Log   *os.File

	pid                     int
	dataDir, peerURL, token string
}

var (
	lock    sync.Mutex // members of one cluster start at the same time
	servers []*Server  // the newest is first
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func valueOf(args []string, flag string) (value string) {
	for i, arg := range args {
		if rest, found := strings.CutPrefix(arg, flag+"="); found {
			value = rest
		} else if arg == flag && i+1 < len(args) {
			value = args[i+1]
		}
	}
	return value
}

// A data directory keeps its store. A new one gets that of a running member of --initial-cluster,
// or else a new store. As in etcd, founders must have the same token.
func (s *Server) chooseStore(args []string) string {
	for _, old := range servers {
		if old.dataDir == s.dataDir && exists(s.dataDir+"/identity") {
			return old.Store
		}
	}
	for _, other := range servers {
		if strings.Contains(valueOf(args, "--initial-cluster")+",", "="+other.peerURL+",") &&
			exists(fmt.Sprintf("/proc/%d/exe", other.pid)) &&
			(other.token == s.token || valueOf(args, "--initial-cluster-state") == "existing") {
			return other.Store
		}
	}
	return must(os.MkdirTemp(State, "store"))
}

// Start calls `spawn`, which starts a server with these arguments and variables, and returns its process id.
func Start(args []string, spawn func(s *Server, variables []string) (int, error)) (s *Server, err error) {
	lock.Lock()
	defer lock.Unlock()
	s = &Server{
		dataDir: valueOf(args, "--data-dir"),
		peerURL: valueOf(args, "--initial-advertise-peer-urls"),
		token:   valueOf(args, "--initial-cluster-token"),
		Log:     must(os.Create(fmt.Sprintf("%s/%03d.log", State, len(servers)))),
	}
	s.Store = s.chooseStore(args)
	variables := []string{"T4_OBJECT_STORE=file://" + s.Store, "T4TEST_NEW_PREFIX=1"}
	if s.dataDir == "" { // tests that run at once would share the default directory
		s.dataDir = must(os.MkdirTemp(State, "data"))
		variables = append(variables, "T4_DATA_DIR="+s.dataDir)
	}
	fmt.Fprintln(s.Log, variables, args)
	s.pid, err = spawn(s, variables)
	servers = slices.Insert(servers, 0, s)
	return s, err
}

// EndedBy notes a crash for run.py, unless the signal is one with which tests end a server.
func (s *Server) EndedBy(signal syscall.Signal) {
	if signal > 0 && !slices.Contains([]syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGKILL, syscall.SIGTERM}, signal) {
		fmt.Fprintln(s.Log, "t4 crashed:", signal)
	}
}

// Expect takes the place of expect.NewExpectWithEnv in the end-to-end framework.
func Expect(program string, args, env []string, name string) (process *expect.ExpectProcess, err error) {
	if filepath.Base(program) != "etcd" || slices.Contains(args, "--version") {
		return expect.NewExpectWithEnv(program, args, env, name)
	}
	_, err = Start(args, func(s *Server, variables []string) (int, error) {
		if process, err = expect.NewExpectWithEnv(program, args, append(env, variables...), name); err != nil {
			return 0, err
		}
		go func() {
			process.Wait()
			code, _ := process.ExitCode()
			s.EndedBy(syscall.Signal(code - 128))
		}()
		return process.Pid(), nil
	})
	return process, err
}

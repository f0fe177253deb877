//go:build t4

// member.go - makes each member of etcd's integration framework a t4 process.
//
// build.py copies this file into the framework, and deletes the functions of the same names there.
//
// SPDX-License-Identifier: Apache-2.0
package integration

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coreos/go-semver/semver"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"go.etcd.io/etcd/tests/v3/framework/t4store"
)

const pollInterval = 50 * time.Millisecond

// t4Server is the type of Member.Server.
type t4Server struct {
	// Always nil, so a test that reaches into etcd compiles, and fails when it gets there.
	*etcdserver.EtcdServer
	Cfg config.ServerConfig

	member         *Member
	id             types.ID
	store          string
	peerPort       int // also the process's group id, by which the firewall knows its packets
	process        *os.Process
	relay          Bridge
	ready, stopped chan struct{}
}

var (
	t4Servers sync.Map // the latest *t4Server of each id
	portsUsed atomic.Int32
	idMetric  = regexp.MustCompile(`etcd_server_id\{server_id="(\w+)"`)
)

// --- addresses: TCP instead of Unix sockets ---

func SchemeFromTLSInfo(info *transport.TLSInfo) string {
	return map[bool]string{false: "http", true: "https"}[info != nil]
}

// Each test has a network of its own, so all ports are free.
func NewLocalListener(t testutil.TB) net.Listener {
	return NewListenerWithAddr(t, fmt.Sprint("127.0.0.1:", 10000+portsUsed.Add(1)))
}

// unbound only carries an address, because t4 does the listening.
type unbound struct {
	net.Listener
	address net.Addr
}

func (u unbound) Addr() net.Addr { return u.address }

func NewListenerWithAddr(t testutil.TB, text string) net.Listener {
	address, err := net.ResolveTCPAddr("tcp", text)
	if err != nil {
		t.Fatal(err)
	}
	return unbound{address: address}
}

// --- start and stop ---

func (m *Member) commandLine() (args []string) {
	flags := map[string]any{
		"name":                           m.Name,
		"data-dir":                       m.DataDir,
		"listen-client-urls":             m.ClientURLs,
		"listen-peer-urls":               m.PeerURLs,
		"initial-advertise-peer-urls":    m.PeerURLs,
		"initial-cluster":                m.InitialPeerURLsMap,
		"initial-cluster-token":          m.InitialClusterToken,
		"initial-cluster-state":          map[bool]string{true: "new", false: "existing"}[m.NewCluster],
		"listen-metrics-urls":            "unix://" + m.metricsSocket(),
		"force-new-cluster":              m.ForceNewCluster,
		"quota-backend-bytes":            m.QuotaBackendBytes,
		"max-txn-ops":                    m.MaxTxnOps,
		"max-request-bytes":              m.MaxRequestBytes,
		"max-learners":                   m.MaxLearners,
		"auth-token":                     m.AuthToken,
		"bcrypt-cost":                    m.BcryptCost,
		"metrics":                        m.Metrics,
		"grpc-keepalive-min-time":        m.asked.GRPCKeepAliveMinTime,
		"grpc-keepalive-interval":        m.asked.GRPCKeepAliveInterval,
		"grpc-keepalive-timeout":         m.asked.GRPCKeepAliveTimeout,
		"watch-progress-notify-interval": m.WatchProgressNotifyInterval,
	}
	if m.WatchProgressNotifyInterval == 0 {
		// Tests set this variable of etcd's. The getter adds up to a tenth.
		flags["watch-progress-notify-interval"] = v3rpc.GetProgressReportInterval().Truncate(time.Second)
	}
	for prefix, info := range map[string]*transport.TLSInfo{"": m.ClientTLSInfo, "peer-": m.PeerTLSInfo} {
		if prefix == "peer-" && info != nil && info.TrustedCAFile == "" {
			flags["peer-auto-tls"] = true // the framework expresses this flag as a self-signed certificate
		} else if info != nil {
			flags[prefix+"cert-file"], flags[prefix+"key-file"] = info.CertFile, info.KeyFile
			flags[prefix+"trusted-ca-file"] = info.TrustedCAFile
			flags[prefix+"client-cert-auth"] = info.ClientCertAuth
		}
	}
	if info := m.ClientTLSInfo; info != nil {
		var suites []string
		for _, id := range info.CipherSuites {
			suites = append(suites, tls.CipherSuiteName(id))
		}
		versions := map[uint16]string{tls.VersionTLS12: "TLS1.2", tls.VersionTLS13: "TLS1.3"}
		flags["cipher-suites"] = strings.Join(suites, ",")
		flags["tls-min-version"], flags["tls-max-version"] = versions[info.MinVersion], versions[info.MaxVersion]
	}
	for name, value := range flags {
		if text := fmt.Sprint(value); !slices.Contains([]string{"", "0", "0s", "false"}, text) {
			args = append(args, "--"+name+"="+text)
		}
	}
	return args
}

func (s *t4Server) start() error {
	command := exec.Command(filepath.Dir(os.Args[0])+"/etcd", s.member.commandLine()...)
	command.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Gid: uint32(s.peerPort)}}
	output, err := command.StderrPipe()
	if err != nil {
		return err
	}
	started, err := t4store.Start(command.Args, func(_ *t4store.Server, variables []string) (int, error) {
		command.Env = variables
		if err := command.Start(); err != nil {
			return 0, err
		}
		return command.Process.Pid, nil
	})
	if err != nil {
		return err
	}
	s.process, s.store = command.Process, started.Store
	go func() {
		log := io.TeeReader(output, started.Log)
		for lines := bufio.NewScanner(log); lines.Scan(); {
			if strings.Contains(lines.Text(), "ready to serve client requests") {
				close(s.ready)
				break
			}
		}
		io.Copy(io.Discard, log)
		command.Wait()
		started.EndedBy(command.ProcessState.Sys().(syscall.WaitStatus).Signal())
		close(s.stopped)
	}()
	return nil
}

func (m *Member) Launch() (err error) {
	s := &t4Server{Cfg: m.ServerConfig, member: m, ready: make(chan struct{}), stopped: make(chan struct{})}
	s.Cfg.TickMs = uint(1000 / s.Cfg.ElectionTicks) // t4's default election timeout
	fmt.Sscan(m.PeerURLs[0].Port(), &s.peerPort)
	// A restarted server may get ready only when the test has restarted others too.
	var enough <-chan time.Time
	if m.Server != nil {
		s.id, enough = m.Server.id, time.After(3*time.Second)
	}
	if err = s.start(); err != nil {
		return err
	}
	m.Server = s
	select {
	case <-s.ready:
	case <-enough:
	case <-s.stopped:
	}
	if found := idMetric.FindStringSubmatch(s.metrics()); found != nil {
		s.id, _ = types.IDFromString(found[1])
	}
	if s.id == 0 {
		m.GRPCListener.Close() // the next subtest needs its address
		return errors.New("t4 did not start; its log is below")
	}
	t4Servers.Store(s.id, s)
	// The tests dial a socket that the framework has opened. Its bytes pass unchanged.
	s.relay = newBridge(dialer{"tcp", m.ClientURLs[0].Host}, m.GRPCListener)
	if m.Client == nil {
		m.Client, err = NewClientV3(m)
	}
	return err
}

func (m *Member) Close() {
	closers := []Bridge{m.GRPCBridge}
	if s := m.Server; s != nil {
		closers, s.relay = append(closers, s.relay), nil
		defer func() {
			s.process.Signal(syscall.SIGTERM)
			<-s.stopped
		}()
	}
	for _, closer := range closers {
		if closer != nil {
			closer.Close()
		}
	}
	if m.ServerClient != nil {
		m.ServerClient.Close()
	}
	m.GRPCBridge, m.ServerClient, m.Closed = nil, nil, true
}

// --- what tests ask a server ---

func (m *Member) metricsSocket() string {
	return fmt.Sprintf("%s/%d.sock", t4store.State, m.UniqNumber)
}

// Unlike Status, the metrics need neither a login nor a valid certificate.
func (s *t4Server) metrics() string {
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true, DisableCompression: true,
		Dial: func(_, _ string) (net.Conn, error) { return net.Dial("unix", s.member.metricsSocket()) },
	}}
	response, err := client.Get("http://localhost/metrics")
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	page, _ := io.ReadAll(response.Body)
	return string(page)
}

func (s *t4Server) cluster() (servers []*t4Server) {
	for _, value := range t4Servers.Range {
		if other := value.(*t4Server); other.store == s.store {
			servers = append(servers, other)
		}
	}
	return servers
}

func (s *t4Server) Leader() types.ID {
	time.Sleep(pollInterval) // the framework asks in a tight loop
	if strings.Contains(s.metrics(), "\netcd_server_has_leader 1") {
		for _, other := range s.cluster() {
			if strings.Contains(other.metrics(), "\netcd_server_is_leader 1") {
				return other.id
			}
		}
	}
	return 0
}

func (s *t4Server) Lead() uint64                    { return uint64(s.Leader()) }
func (s *t4Server) MemberID() types.ID              { return s.id }
func (s *t4Server) ReadyNotify() <-chan struct{}    { return s.ready }
func (s *t4Server) StopNotify() <-chan struct{}     { return s.stopped }
func (s *t4Server) ClusterVersion() *semver.Version { return &semver.Version{} }

func (s *t4Server) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	return ToGRPC(s.member.Client).Maintenance.Alarm(ctx, r)
}

// --- partitions: they separate servers, which all still reach the bucket ---

const firewall = `table ip suites {
	set cut { typeof meta skgid . tcp dport; }
	chain out { type filter hook output priority 0; meta skgid . tcp dport @cut reject with tcp reset; }
}
`

func (s *t4Server) filter(id types.ID, verbs ...string) {
	other, _ := t4Servers.Load(id)
	script := firewall
	for _, verb := range verbs {
		script += fmt.Sprintf("%s element ip suites cut { %d . %d }\n", verb, s.peerPort, other.(*t4Server).peerPort)
	}
	if output, err := exec.Command("nft", script).CombinedOutput(); err != nil {
		panic(fmt.Sprintf("nft: %v: %s", err, output))
	}
}

func (s *t4Server) CutPeer(id types.ID) { s.filter(id, "add") }

// nft deletes only what exists.
func (s *t4Server) MendPeer(id types.ID) { s.filter(id, "add", "delete") }

func (m *Member) forEachLink(change func(*t4Server, types.ID)) {
	for _, other := range m.Server.cluster() {
		change(m.Server, other.id)
		change(other, m.Server.id)
	}
}

func (m *Member) Pause()  { m.forEachLink((*t4Server).CutPeer) }
func (m *Member) Resume() { m.forEachLink((*t4Server).MendPeer) }

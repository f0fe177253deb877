//go:build t4

// t4_test.go - one run of etcd's robustness tests against three t4 servers and a bucket.
//
// run.py adds this file to etcd's package, whose traffic, model and validation judge the run. It
// starts the test in new network, process and mount namespaces, which the test does not clean up.
//
// SPDX-License-Identifier: Apache-2.0
package robustness

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"math/rand"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
	"google.golang.org/grpc/metadata"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/pkg/v3/expect"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/failpoint"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/scenarios"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

var (
	faultName   = flag.String("fault", "", "a key of faults")
	elections   = flag.String("elections", "", "lock or majority")
	trafficName = flag.String("traffic", "", "a key of traffics")
	outFolder   = flag.String("out", "", "the folder for the verdict and the evidence")
)

const (
	hubIP, bucketPort = "10.84.0.254", "9000" // the clients and the bucket are in the test's own namespace
	storeURL          = "s3://bucket/db"
	leastWrites       = 15 // that must succeed before the fault, and again after it
	runLimit          = 5 * time.Minute
)

var traffics = map[string]traffic.Traffic{
	"etcd-put": traffic.EtcdPut, "etcd-leases": traffic.EtcdPutDeleteLease,
	"kubernetes": traffic.Kubernetes, "kubernetes-create": traffic.KubernetesCreateDelete,
}

// The soak's S3 server, which run.py adds too, needs this for its log.
func stamp() string { return time.Now().UTC().Format("15:04:05.000") }

func shell(script string) (string, error) {
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return string(out), nil
}

func waitFor(ctx context.Context, what string, condition func() bool) error {
	for !condition() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("gave up waiting for %s", what)
		case <-time.After(200 * time.Millisecond):
		}
	}
	return nil
}

// --- the cluster ---

// A member keeps its earlier processes, whose logs and exit codes etcd's framework drops.
type member struct {
	e2e.EtcdProcess
	ip    string
	lock  sync.Mutex
	lives []*expect.ExpectProcess
}

func (m *member) Start(ctx context.Context) error {
	err := m.EtcdProcess.Start(ctx)
	m.lock.Lock()
	defer m.lock.Unlock()
	m.lives = append(m.lives, m.Logs().(*expect.ExpectProcess))
	return err
}

func (m *member) crash(ctx context.Context) error {
	if !m.IsRunning() {
		return fmt.Errorf("%s has ended by itself", m.Config().Name)
	}
	return errors.Join(m.Kill(), m.Wait(ctx))
}

// A new connection each time avoids gRPC's long pauses after a server was down.
func (m *member) call(ctx context.Context, limit time.Duration, request func(context.Context, *clientv3.Client) error) error {
	c, err := clientv3.New(clientv3.Config{Endpoints: m.EndpointsGRPC(), Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return request(ctx, c)
}

// Returns the member's ID and its leader's, or zeros if it cannot serve a linearizable read.
func (m *member) view(ctx context.Context) (id, leader uint64) {
	m.call(ctx, time.Second, func(ctx context.Context, c *clientv3.Client) error {
		if _, err := c.Get(ctx, "view"); err != nil {
			return err
		}
		status, err := c.Status(ctx, m.EndpointsGRPC()[0])
		if err == nil {
			id, leader = status.Header.MemberId, status.Leader
		}
		return err
	})
	return id, leader
}

type cluster struct {
	*e2e.EtcdProcessCluster
	members []*member
	bucket  *store
	// settle() sets these.
	leader    *member
	followers []*member
	ids       []uint64
	// These say when the fault began, and when the cluster had recovered.
	began, ended time.Duration
}

var storeVariables = map[string]string{
	"T4_OBJECT_STORE": storeURL, "T4_S3_ENDPOINT": "http://" + hubIP + ":" + bucketPort, "T4_S3_REGION": "us-east-1",
	"T4_S3_ACCESS_KEY_ID": "test", "T4_S3_SECRET_ACCESS_KEY": "test", "AWS_EC2_METADATA_DISABLED": "true",
}

func serveBucket(t *testing.T, requests io.Writer) *store {
	_, err := shell("mount -t tmpfs tmpfs /run; ip link set lo up; ip address add " + hubIP + " dev lo; echo 1 >/proc/sys/net/ipv4/ip_forward")
	require.NoError(t, err)
	listener, err := net.Listen("tcp", hubIP+":"+bucketPort)
	require.NoError(t, err)
	bucket := &store{obj: map[string]*object{}, log: requests}
	server := &http.Server{Handler: bucket}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return bucket
}

// Each member gets a network namespace. All its packets pass through the test's own namespace.
func newCluster(t *testing.T, lg *zap.Logger) *cluster {
	requests, err := os.Create(filepath.Join(*outFolder, "bucket.log"))
	require.NoError(t, err)
	c := &cluster{bucket: serveBucket(t, requests)}

	config := e2e.NewConfig(e2e.WithWatchProcessNotifyInterval(100 * time.Millisecond))
	config.Logger = lg
	config.EnvVars = map[string]string{
		"T4_ELECTIONS": *elections, "T4_SEGMENT_SIZE": "1MiB", "T4TEST_NEW_PREFIX": "1",
		"T4_CHECKPOINT_INTERVAL": "3s", // so that faults meet checkpoints, and empty disks start from one
		// Going on without a silent member makes the revisions jump, which etcd's model does not allow.
		"T4_MEMBER_WAIT": "forever",
	}
	for name, value := range storeVariables {
		config.EnvVars[name] = value
	}
	c.EtcdProcessCluster, err = e2e.InitEtcdProcessCluster(t, config)
	require.NoError(t, err)
	var moves []string
	for i, process := range c.Procs {
		m := &member{EtcdProcess: process, ip: fmt.Sprintf("10.84.0.%d", i+1)}
		c.Procs[i], c.members = m, append(c.members, m)
		for _, url := range []string{m.Config().ClientURL, m.Config().PeerURL.String()} {
			moves = append(moves, url, strings.Replace(url, "localhost", m.ip, 1))
		}
		_, err := shell(fmt.Sprintf(`n=m%d ip=%s hub=%s
			ip netns add $n; ip link add $n type veth peer name eth0 netns $n; ip link set $n up; ip route add $ip dev $n src $hub
			ip -n $n link set lo up; ip -n $n link set eth0 up; ip -n $n address add $ip dev eth0
			ip -n $n route add default via $hub dev eth0 onlink`, i, m.ip, hubIP))
		require.NoError(t, err)
	}
	mover := strings.NewReplacer(moves...)
	for i, m := range c.members {
		config := m.Config()
		args := []string{"netns", "exec", fmt.Sprint("m", i), config.ExecPath}
		for _, arg := range config.Args {
			args = append(args, mover.Replace(arg))
		}
		config.ExecPath, config.Args, config.ClientURL = "ip", args, mover.Replace(config.ClientURL)
		config.PeerURL.Host = m.ip + ":" + config.PeerURL.Port()
	}
	return c
}

func (c *cluster) leaderLock() string {
	c.bucket.mu.Lock()
	defer c.bucket.mu.Unlock()
	if lock := c.bucket.obj["db/leader-lock"]; lock != nil {
		return string(lock.data)
	}
	return ""
}

// Waits until all members serve under one leader, and the lock names them and the wanted elections.
func (c *cluster) settle(ctx context.Context) error {
	return waitFor(ctx, "a whole cluster", func() bool {
		lock, leaders := c.leaderLock(), []uint64{}
		c.leader, c.followers, c.ids = nil, nil, nil
		for _, m := range c.members {
			id, leader := m.view(ctx)
			if id == 0 || !strings.Contains(lock, fmt.Sprintf("%x", id)) {
				return false
			}
			c.ids, leaders = append(c.ids, id), append(leaders, leader)
			if id == leader {
				c.leader = m
			} else {
				c.followers = append(c.followers, m)
			}
		}
		return c.leader != nil && len(slices.Compact(leaders)) == 1 && strings.Contains(lock, " votes\n") == (*elections == "majority")
	})
}

func (c *cluster) awaitSuccessor(ctx context.Context) error {
	return waitFor(ctx, "another leader", func() bool {
		return slices.ContainsFunc(c.followers, func(m *member) bool {
			id, leader := m.view(ctx)
			return id != 0 && id == leader
		})
	})
}

// Returns the leader half of the time.
func (c *cluster) anyMember() *member {
	return append(c.followers[:2:2], c.leader, c.leader)[rand.Intn(4)]
}

func (c *cluster) saveLogs() (err error) {
	for i, m := range c.members {
		var log []string
		m.lock.Lock()
		for _, life := range m.lives {
			log = append(log, life.Lines()...)
			if code, _ := life.ExitCode(); code != 0 && code != 128+int(syscall.SIGKILL) {
				err = errors.Join(err, fmt.Errorf("member %d has ended with the status %d", i, code))
			}
		}
		m.lock.Unlock()
		err = errors.Join(err, os.WriteFile(filepath.Join(*outFolder, fmt.Sprintf("member-%d.log", i)), []byte(strings.Join(log, "")), 0o644))
	}
	return err
}

// --- the faults. Each one fails unless it has evidence that it took effect ---

// Each rule with a counter must drop a packet.
func fromPeers(m *member) string {
	return fmt.Sprintf("add rule cut forward ip saddr %[1]s counter drop; add rule cut forward ip daddr %[1]s counter drop;", m.ip)
}

func fromBucket(addresses string) string {
	return fmt.Sprintf("add rule cut input ip saddr %[1]s tcp dport %[2]s counter drop; add rule cut output ip daddr %[1]s tcp sport %[2]s drop;",
		addresses, bucketPort)
}

func linger() { time.Sleep(randomizeTime(1500*time.Millisecond, 500*time.Millisecond)) }

// Drops packets, of old and new connections alike, until a while after `meanwhile` has returned.
func cut(ctx context.Context, rules string, meanwhile func(context.Context) error) error {
	table := "add table cut;"
	for _, hook := range []string{"input", "forward", "output"} {
		table += fmt.Sprintf("add chain cut %[1]s { type filter hook %[1]s priority 0; };", hook)
	}
	if _, err := shell("nft '" + table + rules + "'"); err != nil {
		return err
	}
	err := errors.Join(waitFor(ctx, "dropped packets", func() bool {
		counters, err := shell("nft list table cut")
		return err == nil && !strings.Contains(counters, "packets 0 ")
	}), meanwhile(ctx))
	linger()
	_, healed := shell("nft delete table cut")
	return errors.Join(err, healed)
}

func (c *cluster) withoutBucket(ctx context.Context, meanwhile func(context.Context) error) error {
	return cut(ctx, fromBucket("10.84.0.0/24"), func(ctx context.Context) error {
		linger() // for the requests that have already arrived
		before := c.bucket.requests.Load()
		err := meanwhile(ctx)
		if c.bucket.requests.Load() != before {
			return errors.New("a request has reached the bucket during the outage")
		}
		return err
	})
}

var faults = map[string]func(context.Context, *testing.T, *cluster) error{
	"kill-one": func(ctx context.Context, t *testing.T, c *cluster) error {
		return c.injectEtcds(ctx, t, failpoint.KillFailpoint)
	},
	"kill-leader": func(ctx context.Context, _ *testing.T, c *cluster) error {
		return errors.Join(c.leader.crash(ctx), c.awaitSuccessor(ctx), c.leader.Start(ctx))
	},
	"kill-all": func(ctx context.Context, _ *testing.T, c *cluster) error {
		return errors.Join(c.Kill(), c.Wait(ctx), c.Start(ctx))
	},
	"cut-follower": func(ctx context.Context, _ *testing.T, c *cluster) error {
		m := c.followers[rand.Intn(2)]
		return cut(ctx, fromPeers(m), func(ctx context.Context) error {
			return waitFor(ctx, "the follower to stop serving", func() bool { id, _ := m.view(ctx); return id == 0 })
		})
	},
	"cut-leader": func(ctx context.Context, _ *testing.T, c *cluster) error {
		return cut(ctx, fromPeers(c.leader), c.awaitSuccessor)
	},
	"isolate-leader": func(ctx context.Context, _ *testing.T, c *cluster) error {
		return cut(ctx, fromPeers(c.leader)+fromBucket(c.leader.ip), c.awaitSuccessor)
	},
	"replace-member": func(ctx context.Context, t *testing.T, c *cluster) error {
		before := c.ids
		err := errors.Join(c.injectEtcds(ctx, t, failpoint.MemberReplace), c.settle(ctx))
		if err == nil && slices.Equal(before, c.ids) {
			return errors.New("no member has a new ID")
		}
		return err
	},
	"bucket-outage": func(ctx context.Context, _ *testing.T, c *cluster) error {
		return c.withoutBucket(ctx, func(context.Context) error { linger(); return nil })
	},
	// Voters elect another leader during the outage. With the lock, that has to wait for the bucket.
	"outage-and-kill": func(ctx context.Context, _ *testing.T, c *cluster) error {
		return errors.Join(c.withoutBucket(ctx, func(ctx context.Context) error {
			if err := c.leader.crash(ctx); err != nil || *elections == "lock" {
				linger()
				return err
			}
			return c.awaitSuccessor(ctx)
		}), c.leader.Start(ctx))
	},
	"lose-disk": func(ctx context.Context, _ *testing.T, c *cluster) error {
		m := c.anyMember()
		return errors.Join(m.crash(ctx), os.RemoveAll(m.Config().DataDirPath), m.Start(ctx))
	},
}

func (c *cluster) injectEtcds(ctx context.Context, t *testing.T, theirs failpoint.Failpoint) error {
	_, err := theirs.Inject(ctx, t, c.Cfg.Logger, c.EtcdProcessCluster, time.Time{}, nil)
	return err
}

// With these methods, the cluster is a failpoint for etcd's framework.

func (c *cluster) Name() string           { return *faultName }
func (c *cluster) Timeout() time.Duration { return 2 * time.Minute }

func (c *cluster) Available(e2e.EtcdProcessClusterConfig, e2e.EtcdProcess, traffic.Profile) bool {
	return true
}

func (c *cluster) Inject(ctx context.Context, t *testing.T, _ *zap.Logger, _ *e2e.EtcdProcessCluster, base time.Time,
	_ identity.Provider) ([]report.ClientReport, error) {
	err := c.settle(ctx)
	if c.began = time.Since(base); err == nil {
		err = errors.Join(faults[*faultName](ctx, t, c), c.settle(ctx))
	}
	if c.ended = time.Since(base); err != nil {
		// etcd's watchers would wait for ever for a member that is down.
		c.finish(verdict{Outcome: "failed", Reason: err.Error()})
		os.Exit(1)
	}
	return nil, nil
}

// --- the stored history ---

// A change is a line of `t4 wal export`.
type change struct {
	Index, Term, Revision, Lease int64
	Kind, Space, Op              string
	CompactRevision              int64  `json:"compact_revision"`
	Key                          []byte `json:"key_base64"`
	Value                        []byte `json:"value_base64"`
}

// Returns the lines of each entry by its index.
func export(source string) (map[int64][]change, error) {
	command := exec.Command(filepath.Join(filepath.Dir(e2e.BinPath.Etcd), "t4"), "wal", "export", "--keys=base64", source)
	for name, value := range storeVariables {
		if name != "T4_OBJECT_STORE" {
			command.Env = append(command.Env, name+"="+value)
		}
	}
	command.Stderr = os.Stderr
	out, err := command.Output()
	entries := map[int64][]change{}
	for line := range bytes.Lines(out) {
		var c change
		err = errors.Join(err, json.Unmarshal(line, &c))
		entries[c.Index] = append(entries[c.Index], c)
	}
	return entries, err
}

// An entry holds the effects of a request, so this returns the simplest request with those effects, or nil.
func requestOf(entry []change, granted map[int64]bool) *model.EtcdRequest {
	if entry[0].Kind == "compaction" {
		return &model.EtcdRequest{Type: model.Compact, Compact: &model.CompactRequest{Revision: entry[0].CompactRevision}}
	}
	var operations []model.EtcdOperation
	for _, c := range entry {
		if id, isLease := bytes.CutPrefix(c.Key, []byte("lease/")); isLease && c.Space == "system" {
			lease := int64(binary.BigEndian.Uint64(id))
			if c.Op == "delete" { // the model works out which keys go with it
				return &model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: &model.LeaseRevokeRequest{LeaseID: lease}}
			}
			if !granted[lease] { // later records only note the remaining time
				granted[lease] = true
				return &model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: &model.LeaseGrantRequest{LeaseID: lease}}
			}
		} else if c.Space == "keys" && c.Op == "put" {
			put := model.PutOptions{Key: string(c.Key), Value: model.ToValueOrHash(string(c.Value)), LeaseID: c.Lease}
			operations = append(operations, model.EtcdOperation{Type: model.PutOperation, Put: put})
		} else if c.Space == "keys" {
			operations = append(operations, model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: string(c.Key)}})
		}
	}
	if operations == nil {
		return nil
	}
	return &model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{OperationsOnSuccess: operations}}
}

func requestsOf(stored map[int64][]change) (requests []model.EtcdRequest, err error) {
	granted := map[int64]bool{}
	for index := int64(1); index <= int64(len(stored)); index++ {
		if stored[index] == nil || stored[index][0].Kind == "reset" {
			return nil, fmt.Errorf("the bucket's entry %d is missing, or makes the revisions jump", index)
		}
		if request := requestOf(stored[index], granted); request != nil {
			requests = append(requests, *request)
		}
	}
	return requests, nil
}

// Reads the history from the bucket, and checks that each member's own log agrees with it.
func (c *cluster) storedRequests(ctx context.Context) (requests []model.EtcdRequest, err error) {
	uploaded := c.leader.call(ctx, time.Minute, func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.Put(metadata.AppendToOutgoingContext(ctx, "t4-durability", "object"), "uploaded", "true")
		return err
	})
	stored, err := export("--object-store=" + storeURL)
	if err = errors.Join(uploaded, err); err != nil {
		return nil, err
	}
	requests, err = requestsOf(stored)
	for i, m := range c.members {
		own, failure := export("--data-dir=" + m.Config().DataDirPath)
		for index, entry := range own {
			if stored[index] != nil && fmt.Sprint(entry) != fmt.Sprint(stored[index]) {
				failure = fmt.Errorf("entry %d of member %d differs from the bucket's", index, i)
			}
		}
		err = errors.Join(err, failure)
	}
	return requests, err
}

// --- the verdict ---

// The README explains the outcomes.
type verdict struct {
	Outcome    string `json:"outcome"`
	Reason     string `json:"reason"`
	Operations int    `json:"operations"` // that succeeded
}

func (c *cluster) finish(v verdict) {
	if err := c.saveLogs(); err != nil && v.Outcome != "invalid" {
		v.Outcome, v.Reason = "failed", err.Error()
	}
	if v.Outcome != "valid" {
		c.bucket.dump(filepath.Join(*outFolder, "bucket"))
	}
	text, _ := json.Marshal(v)
	os.WriteFile(filepath.Join(*outFolder, "verdict"), text, 0o644)
}

func (c *cluster) weighTraffic(reports []report.ClientReport) verdict {
	v, before, after, answered := verdict{Outcome: "valid"}, 0, 0, map[model.MemberID]bool{}
	for _, client := range reports {
		for _, operation := range client.KeyValue {
			request, response := operation.Input.(model.EtcdRequest), operation.Output.(model.MaybeEtcdResponse)
			if response.Error != "" {
				continue
			}
			v.Operations++
			if operation.Call > int64(c.ended) && response.MemberID != 0 {
				answered[response.MemberID] = true
			}
			if request.Type == model.Txn && operation.Return < int64(c.began) {
				before++
			} else if request.Type == model.Txn && operation.Call > int64(c.ended) {
				after++
			}
		}
	}
	v.Reason = fmt.Sprintf("%d writes, %.0f s of fault and recovery, %d writes, answers from %d members",
		before, (c.ended - c.began).Seconds(), after, len(answered))
	if min(before, after) < leastWrites || len(answered) < len(c.members) {
		v.Outcome = "weak"
	}
	return v
}

func TestT4(t *testing.T) {
	require.True(t, faults[*faultName] != nil && traffics[*trafficName] != nil, "give a known -fault and -traffic")
	lg := zaptest.NewLogger(t)
	c, v := newCluster(t, lg), verdict{Outcome: "failed", Reason: "see test.log"}
	time.AfterFunc(runLimit, func() {
		c.finish(verdict{Outcome: "failed", Reason: "the run did not end"})
		panic("the run did not end")
	})
	defer func() {
		c.finish(v)
		c.Kill()
		c.Wait(t.Context()) // so that run.py learns their CPU time
	}()
	starting, cancel := context.WithTimeout(t.Context(), c.Timeout())
	defer cancel()
	require.NoError(t, c.Start(starting))
	require.NoError(t, c.settle(starting))

	load := traffic.KeyValueVeryLow
	load.MinimalQPS = 0 // a slow machine makes a run weak, not wrong
	WaitBeforeFailpoint, WaitAfterFailpoint = 2*time.Second, 3*time.Second
	scenario := scenarios.TestScenario{Failpoint: c, Traffic: traffics[*trafficName],
		Profile: traffic.Profile{KeyValue: &load, Watch: &traffic.WatchDefault, Compaction: &traffic.CompactionDefault}}
	reports := runScenario(t.Context(), t, scenario, lg, c.EtcdProcessCluster)
	requests, err := c.storedRequests(t.Context())
	if err != nil || len(requests) == 0 {
		t.Error("the stored history is not usable:", err)
	}

	unique := scenario.Traffic.ExpectUniqueRevision()
	result := validate.ValidateAndReturnVisualize(lg, validate.Config{ExpectRevisionUnique: unique}, reports, requests, 2*time.Minute)
	switch status := result.Linearization.Status; {
	case status == validate.Timeout || status == validate.DeadlineExceeded:
		v = verdict{Outcome: "undecided", Reason: "the search for a linearization took too long"}
	case result.Error() != nil:
		v = verdict{Outcome: "invalid", Reason: result.Error().Error()}
	case !t.Failed():
		v = c.weighTraffic(reports)
		return
	}
	evidence, err := report.NewTestReport(lg, filepath.Join(*outFolder, "report"), nil, &report.TrafficDetail{ExpectUniqueRevision: unique})
	require.NoError(t, err)
	evidence.SetClientReports(reports)
	require.NoError(t, evidence.SaveEtcdData())
	if result.Linearization.Status == validate.Failure {
		require.NoError(t, porcupine.VisualizePath(result.Linearization.Model, result.Linearization.Info, filepath.Join(*outFolder, "history.html")))
	}
}

// etcd keeps an unanswered transaction if anybody has deleted a key that it deletes, and then tries it at every
// later point. A few of those can make the search endless. Values are unique, so a put that is not stored rules one out.
func dropUnapplied(reports []report.ClientReport, stored []model.EtcdRequest) {
	isStored := map[model.PutOptions]bool{}
	for _, request := range stored {
		if request.Type == model.Txn {
			for _, operation := range request.Txn.OperationsOnSuccess {
				isStored[operation.Put] = true
			}
		}
	}
	for i := range reports {
		reports[i].KeyValue = slices.DeleteFunc(reports[i].KeyValue, func(call porcupine.Operation) bool {
			txn := call.Input.(model.EtcdRequest).Txn
			return call.Output.(model.MaybeEtcdResponse).Error != "" && txn != nil && len(txn.Conditions) == 0 &&
				slices.ContainsFunc(txn.OperationsOnSuccess, func(operation model.EtcdOperation) bool {
					return operation.Type == model.PutOperation && !isStored[operation.Put]
				})
		})
	}
}

// Validates the history that a run has left in -out once more, with a shorter search and a longer time limit.
func TestT4Again(t *testing.T) {
	bucket, saved := serveBucket(t, io.Discard), os.DirFS(filepath.Join(*outFolder, "bucket"))
	require.NoError(t, fs.WalkDir(saved, ".", func(key string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		data, err := fs.ReadFile(saved, key)
		bucket.do("test", "PUT", key, nil, nil, data)
		return err
	}))
	stored, err := export("--object-store=" + storeURL)
	require.NoError(t, err)
	requests, err := requestsOf(stored)
	require.NoError(t, err)
	reports, err := report.LoadClientReports(filepath.Join(*outFolder, "report"))
	require.NoError(t, err)
	detail, err := report.LoadTrafficDetail(filepath.Join(*outFolder, "report"))
	require.NoError(t, err)
	dropUnapplied(reports, requests)
	config := validate.Config{ExpectRevisionUnique: detail.ExpectUniqueRevision}
	require.NoError(t, validate.ValidateAndReturnVisualize(zaptest.NewLogger(t), config, reports, requests, runLimit).Error())
}

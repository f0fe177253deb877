// SPDX-License-Identifier: Apache-2.0

package main

// Disks that are damaged, set back, cloned, moved or lost. One disk at a time is bad.

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io/fs"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	segmentHeader = 4096
	imagesKept    = 2
)

func eventually(d time.Duration, ok func() bool) bool {
	for end := time.Now().Add(d); !ok(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// A diskFault returns whether it did something, and what is left to do once x has caught up.
type diskFault func(r *round, g *rand.Rand, x *node) (done bool, after func())

func (r *round) caughtUp(x *node) bool { return r.serves(x) && (!r.isFleet() || r.hasAwakeOnes(x)) }

// serves is true once x has served a linearizable read and a write, and so has all that was committed.
func (r *round) serves(x *node) bool {
	if ready, _ := x.page("", "/readyz"); !ready {
		return false
	}
	_, err := r.get(x, &pb.RangeRequest{Key: []byte("/probe")})
	return err == nil && r.put(x, "/probe", 0, 0) == nil
}

// directories returns those of the server's databases, its own first.
func (x *node) directories() []string {
	if !x.r.isFleet() {
		return []string{x.dir}
	}
	others, _ := filepath.Glob(x.dir + "/db/" + strings.Repeat("?", 16))
	return append([]string{x.dir + "/" + catalog}, others...)
}

// badDisk keeps other disks safe from the fault's beginning until its server has caught up.
func badDisk(fault diskFault) func(*round, *rand.Rand) bool {
	return owning(func(r *round, g *rand.Rand, x *node) bool {
		if !r.diskMu.TryLock() {
			return false
		}
		done, after := fault(r, g, x)
		go func() {
			defer r.diskMu.Unlock()
			if done && r.awaitHealing(x) && after != nil {
				after()
			}
			r.closeBadDisks()
		}()
		return done
	})
}

func (r *round) closeBadDisks() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.badDisks {
		s.close()
	}
}

// awaitHealing gives up only when the faults have ended. The round then waits for all servers.
func (r *round) awaitHealing(x *node) bool {
	for !r.caughtUp(x) {
		if r.stop.Load() {
			return eventually(20*time.Second, func() bool { return r.caughtUp(x) })
		}
		time.Sleep(300 * time.Millisecond)
	}
	r.say("%s has caught up", x.name)
	return true
}

// crash kills x, spoils its disk and starts it. Half of the time all servers crash, and x starts first.
func (r *round) crash(g *rand.Rand, x *node, spoil func()) {
	crashed := []*node{x}
	if g.Intn(2) == 0 {
		crashed = append(crashed, r.ownOthers(x)...)
	}
	killTogether(crashed)
	r.begin(&r.badDisks, x)
	spoil()
	if len(crashed) == 1 {
		downtime(g)
	}
	x.start()
	for _, y := range crashed[1:] {
		nap(g, 200, 3000)
		y.start()
		y.busy.Unlock()
	}
}

// ownOthers takes the servers that no other nemesis owns.
func (r *round) ownOthers(x *node) []*node {
	return slices.DeleteFunc(slices.Clone(r.nodes), func(y *node) bool { return y == x || !y.busy.TryLock() })
}

// killTogether leaves no server the time to notice that another one is gone.
func killTogether(nodes []*node) {
	for _, x := range nodes {
		x.signal(syscall.SIGSTOP)
	}
	for _, x := range nodes {
		x.end(syscall.SIGKILL)
	}
}

// --- flipped bits ---

// frames returns where the last frame of a segment begins and ends; 0, 0 if it has none.
func frames(data []byte) (last, end int) {
	for at := segmentHeader; at+4 <= len(data) && binary.LittleEndian.Uint32(data[at:]) != 0; at = end {
		last, end = at, at+(24+int(binary.LittleEndian.Uint32(data[at:]))+7)/8*8
	}
	return min(last, len(data)-1), min(end, len(data))
}

// placeInLog chooses a byte of the last frame, of a header, or of any frame.
func placeInLog(g *rand.Rand, dir string) (path string, at int) {
	paths, _ := filepath.Glob(dir + "/wal/*.wal")
	where := pick(g, "last", "last", "header", "any", "any")
	if slices.Reverse(paths); where != "last" {
		g.Shuffle(len(paths), func(i, j int) { paths[i], paths[j] = paths[j], paths[i] })
	}
	for _, path := range paths {
		data, _ := os.ReadFile(path)
		switch last, end := frames(data); {
		case end == 0:
		case where == "last":
			return path, last + g.Intn(end-last)
		case where == "header":
			return path, g.Intn(64)
		default:
			return path, segmentHeader + g.Intn(end-segmentHeader)
		}
	}
	return "", 0
}

// placeInEngine prefers bytes that are in use.
func placeInEngine(g *rand.Rand, dir string) (path string, at int) {
	path = dir + "/engine/data.mdb"
	data, _ := os.ReadFile(path)
	if data = bytes.TrimRight(data, "\x00"); len(data) == 0 {
		return "", 0
	}
	for i := 0; i == 0 || (i < 100 && data[at] == 0); i++ {
		at = g.Intn(len(data))
	}
	return path, at
}

func flip(f *os.File, at int, bit byte) {
	b := []byte{0}
	_, err := f.ReadAt(b, int64(at))
	must(err)
	_, err = f.WriteAt([]byte{b[0] ^ bit}, int64(at))
	must(err)
}

func (r *round) flipBits(g *rand.Rand, x *node) (bool, func()) {
	var repair func()
	var dir string
	spoil := func(place func(*rand.Rand, string) (string, int)) (undo func()) {
		path, at := place(g, dir)
		if path == "" {
			return nil
		}
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		must(err)
		bit := byte(1 << g.Intn(8))
		r.say("%s: bit %#x flipped at offset %d of %s", x.name, bit, at, path)
		flip(f, at, bit)
		return func() { flip(f, at, bit); f.Close() }
	}
	r.crash(g, x, func() {
		x.damaged.Store(true)
		dir = pick(g, x.directories()...)
		what := pick(g, "log", "log", "engine", "both")
		if what != "engine" {
			repair = spoil(placeInLog)
		}
		for i := g.Intn(3); what != "log" && i >= 0; i-- {
			spoil(placeInEngine)
		}
	})
	// A start does not read old segments. Damage that stayed there would later make a second bad disk.
	return true, func() {
		if repair == nil {
			return
		}
		time.Sleep(time.Second) // watches may find it first
		repair()
		x.busy.Lock()
		if found, _ := filepath.Glob(dir + "/wal/*.damaged"); len(found) > 0 {
			x.end(syscall.SIGKILL)
			x.start()
		}
		x.busy.Unlock()
		r.awaitHealing(x)
	}
}

// --- images ---

// copyFiles copies a data directory, without the reserve file, which holds nothing.
func copyFiles(from, to string) {
	args := []string{"-a", "--sparse=always", "--parents", "-t", to}
	must(os.MkdirAll(to, 0o700))
	must(fs.WalkDir(os.DirFS(from), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() && d.Name() != "reserve" && d.Name() != "reserve.tmp" {
			args = append(args, path)
		}
		return err
	}))
	c := exec.Command("cp", args...)
	c.Dir = from
	if out, err := c.CombinedOutput(); err != nil {
		panic(fmt.Sprintf("cp: %v: %s", err, out))
	}
}

// copyBlocks also keeps the inodes and birth times by which t4 recognizes a copy of the files.
// The server replaces these files and never changes them, so they can be shared.
func copyBlocks(from, to string) {
	copyFiles(from, to)
	must(fs.WalkDir(os.DirFS(from), ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && (d.Name() == "identity" || d.Name() == "place") && os.Remove(to+"/"+path) == nil {
			return os.Link(from+"/"+path, to+"/"+path)
		}
		return err
	}))
}

func (x *node) isStopped() bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", x.cmd.Process.Pid))
	return !slices.ContainsFunc(threads, func(path string) bool {
		stat, err := os.ReadFile(path)
		return err == nil && !bytes.Contains(stat, []byte(") T ")) && !bytes.Contains(stat, []byte(") Z "))
	})
}

func (x *node) whileStopped(fn func()) {
	defer x.r.silence(x)()
	defer x.signal(syscall.SIGCONT)
	for x.signal(syscall.SIGSTOP); !x.isStopped(); {
		time.Sleep(time.Millisecond)
	}
	fn()
}

func (x *node) hasDisk() bool {
	_, err := os.Stat(x.directories()[0] + "/identity")
	return err == nil
}

// takeImage is a snapshot of the volume: the disk as it is at one instant.
func (r *round) takeImage(x *node) bool {
	if !x.hasDisk() {
		return false
	}
	image := fmt.Sprintf("%s.image%d", x.dir, r.uniq.Add(1))
	x.whileStopped(func() { copyBlocks(x.dir, image) })
	r.say("%s copied to %s", x.name, image)
	if x.images = append(x.images, image); len(x.images) > imagesKept {
		must(os.RemoveAll(x.images[1])) // the oldest one stays
		x.images = slices.Delete(x.images, 1, 2)
	}
	return true
}

// someImage is either from any earlier moment, or from just now, when x may have been in the sync set.
func (r *round) someImage(g *rand.Rand, x *node) string {
	if len(x.images) > 0 && g.Intn(2) == 0 {
		return pick(g, x.images...)
	}
	if !r.takeImage(x) {
		return ""
	}
	nap(g, 0, pick(g, 300, 3000))
	return x.images[len(x.images)-1]
}

func (x *node) goBack(image string) {
	x.r.say("%s set back to %s", x.name, image)
	must(os.RemoveAll(x.dir))
	copyBlocks(image, x.dir)
}

func (r *round) setBack(g *rand.Rand, x *node) (bool, func()) {
	image := r.someImage(g, x)
	if image == "" {
		return false, nil
	}
	r.crash(g, x, func() { x.goBack(image) })
	return true, nil
}

// clone starts an image beside its original, with an address and clients of its own.
func (r *round) clone(g *rand.Rand, x *node) (bool, func()) {
	image := r.someImage(g, x)
	if image == "" {
		return false, nil
	}
	twin := newNode(r, cloneSlot)
	defer twin.hangUp()
	twin.name, twin.member, twin.dir = "clone", x.member, r.dir+"/clone"
	twin.damaged.Store(x.damaged.Load())
	twin.twin.Store(x)
	copyBlocks(image, twin.dir)
	cut := pick(g, nil, nil, []*node{x}, r.nodes)
	r.say("%s cloned from %s, and cut from %d servers", x.name, image, len(cut))
	twin.partition(cut, cut)
	r.begin(&r.badDisks, x)
	endSilence := func() {}
	if cut != nil {
		endSilence = r.silence(x)
	}
	twin.born = time.Now()
	x.twin.Store(twin)
	twin.start()

	var clients sync.WaitGroup
	var over atomic.Bool
	steps := []func(*rand.Rand){r.readerAt(twin), func(g *rand.Rand) { r.writer(g, twin) }}
	if r.isFleet() {
		steps = append(steps, func(g *rand.Rand) { r.burst(g, twin) })
	}
	for _, step := range steps {
		repeat(g, &clients, &over, step)
	}
	if !twin.wait(time.Duration(2000+g.Intn(5000))*time.Millisecond) && cut != nil {
		twin.partition(nil, nil)
		twin.wait(2 * time.Second)
	}
	twin.end(syscall.SIGKILL)
	endSilence()
	over.Store(true)
	clients.Wait()
	must(os.RemoveAll(twin.dir))
	return true, func() { x.twin.Store(nil) }
}

// --- other directories ---

// move rescues the files to another volume.
func (r *round) move(g *rand.Rand, x *node) (bool, func()) {
	if !x.hasDisk() {
		return false, nil
	}
	r.crash(g, x, func() {
		r.say("%s moved", x.name)
		must(os.Rename(x.dir, x.dir+".old"))
		copyFiles(x.dir+".old", x.dir)
		must(os.RemoveAll(x.dir + ".old"))
		x.moved.Store(true)
	})
	return true, func() { x.moved.Store(false) }
}

// evict deletes the directories that a fleet would delete on a full disk, on all servers.
// That must be harmless, so no disk counts as bad.
func (r *round) evict(*rand.Rand) (done bool) {
	if !r.isFleet() {
		return false
	}
	for _, x := range r.ownOthers(nil) {
		x.whileStopped(func() {
			notes, _ := filepath.Glob(x.dir + "/db/*.closed")
			for _, note := range notes {
				dir := strings.TrimSuffix(note, ".closed")
				r.say("%s evicted", dir)
				must(os.Remove(note))
				must(os.RemoveAll(dir))
				done = true
			}
		})
		x.busy.Unlock()
	}
	return done
}

// replaceDisk starts x as a new server. The member that it was never answers again, so no
// server may wait for it without a limit.
func (r *round) replaceDisk(g *rand.Rand, x *node) (after func()) {
	x.end(syscall.SIGKILL)
	r.say("%s wiped", x.name)
	r.begin(&r.badDisks, x)
	for _, dir := range append(x.images, x.dir) {
		must(os.RemoveAll(dir))
	}
	x.images, after = nil, r.silence(x)
	downtime(g)
	x.start()
	return after
}

func (r *round) wipe(g *rand.Rand, x *node) (bool, func()) {
	if r.forever {
		return false, nil
	}
	return true, r.replaceDisk(g, x)
}

func (r *round) remove(g *rand.Rand, x *node) (bool, func()) {
	id := r.memberID(x)
	if r.forever || id == 0 {
		return false, nil
	}
	ctx, cancel := r.asOwner()
	defer cancel()
	x.expected.Store(true)
	_, err := pb.NewClusterClient(r.any(g).server).MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})
	r.say("remove %s: %v", x.name, err)
	x.wait(6 * time.Second)
	return true, r.replaceDisk(g, x)
}

// stayAway crashes all servers, and keeps one down for longer than the others wait by default.
// No disk is bad meanwhile, so nothing may be lost.
func (r *round) stayAway(g *rand.Rand, x *node) (bool, func()) {
	others := r.ownOthers(x)
	killTogether(append(others, x))
	for _, y := range others {
		y.start()
		y.busy.Unlock()
	}
	time.Sleep(memberWait + 4*time.Second)
	x.start()
	return true, nil
}

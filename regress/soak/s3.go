// SPDX-License-Identifier: Apache-2.0

package main

// An S3 server in memory. Conditions are atomic. The access key names the caller, so each
// server can have its own faults, and a late write can land after its sender has died.

import (
	"crypto/md5"
	"encoding/xml"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

type object struct {
	data []byte
	etag string
	at   time.Time
}

type storeFault struct {
	outage              bool
	latency             time.Duration
	before, after, late float64 // fails without effect; loses the answer; takes effect later
	hang                bool    // requests wait until the fault ends, and then run
	onlyPrefix          string  // only keys that contain this
}

// A trap runs fn once, before or after a matching request.
type trap struct {
	method, key string
	after       bool
	content     func([]byte) bool // if set, the stored object must satisfy it
	fn          func(who string)
}

type store struct {
	mu       sync.Mutex
	obj      map[string]*object
	faults   map[string]*storeFault // by caller; "*" is everybody but the checker
	trap     *trap
	rnd      *rand.Rand
	log      io.Writer
	requests atomic.Int64
}

func (s *store) setFault(who string, f *storeFault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f == nil {
		delete(s.faults, who)
	} else {
		s.faults[who] = f
	}
}

func (s *store) setTrap(t *trap) { s.mu.Lock(); s.trap = t; s.mu.Unlock() }

func (s *store) fault(who, key string) (storeFault, float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.faults[who]
	if f == nil && who != "check" {
		f = s.faults["*"]
	}
	if f == nil || !strings.Contains(key, f.onlyPrefix) {
		return storeFault{}, 1
	}
	return *f, s.rnd.Float64()
}

func (s *store) spring(who, method, key string, after bool) {
	s.mu.Lock()
	t := s.trap
	hit := t != nil && who[0] == 'n' && t.method == method && t.after == after && strings.Contains(key, t.key)
	if hit && t.content != nil {
		hit = s.obj[key] != nil && t.content(s.obj[key].data)
	}
	if hit {
		s.trap = nil
	}
	s.mu.Unlock()
	if hit {
		t.fn(who)
	}
}

func (s *store) dump(dir string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for k, o := range s.obj {
		os.MkdirAll(filepath.Dir(filepath.Join(dir, k)), 0o755)
		os.WriteFile(filepath.Join(dir, k), o.data, 0o644)
	}
}

type answer struct {
	code int
	hdr  map[string]string
	body []byte
}

func failure(code int, name string) answer {
	return answer{code, nil, []byte("<Error><Code>" + name + "</Code><Message>" + name + "</Message></Error>")}
}

func (s *store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.requests.Add(1)
	_, who, _ := strings.Cut(r.Header.Get("Authorization"), "Credential=")
	who, _, _ = strings.Cut(who+"?/", "/")
	who = strings.TrimSuffix(who, "?")
	if who == "" {
		who = "?"
	}
	_, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	f, dice := s.fault(who, key)
	for i := 0; f.hang && i < 1500; i++ {
		time.Sleep(20 * time.Millisecond)
		f, dice = s.fault(who, key)
	}
	time.Sleep(time.Duration(float64(f.latency) * (0.3 + rand.Float64())))
	s.spring(who, r.Method, key, false)
	hdr, q := r.Header.Clone(), r.URL.Query()
	method := r.Method
	var a answer
	switch {
	case f.outage || dice < f.before:
		a = failure(503, "ServiceUnavailable")
	case dice < f.before+f.late && method != "GET" && method != "HEAD":
		time.AfterFunc(time.Duration(rand.Intn(6000))*time.Millisecond, func() { s.do(who+"(late)", method, key, hdr, q, body) })
		panic(http.ErrAbortHandler)
	default:
		a = s.do(who, method, key, hdr, q, body)
		s.spring(who, method, key, true)
		if dice < f.before+f.late+f.after {
			panic(http.ErrAbortHandler)
		}
	}
	for k, v := range a.hdr {
		w.Header().Set(k, v)
	}
	if a.code != 204 && a.code != 304 {
		w.Header().Set("Content-Length", strconv.Itoa(len(a.body)))
	}
	w.WriteHeader(a.code)
	w.Write(a.body)
}

func (s *store) do(who, method, key string, h http.Header, q url.Values, body []byte) (a answer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	note := ""
	defer func() {
		if method != "GET" || a.code >= 300 || strings.HasSuffix(key, "leader-lock") {
			fmt.Fprintf(s.log, "%s %s %s %s %d%s\n", stamp(), who, method, key, a.code, note)
		}
	}()
	o := s.obj[key]
	switch {
	case method == "GET" && key == "":
		return s.list(q)
	case method == "POST" && q.Has("delete"):
		var d struct{ Object []struct{ Key string } }
		xml.Unmarshal(body, &d)
		for _, k := range d.Object {
			delete(s.obj, k.Key)
			note += " " + k.Key
		}
		return answer{200, nil, []byte("<DeleteResult></DeleteResult>")}
	case method == "DELETE":
		delete(s.obj, key)
		return answer{code: 204}
	case method == "PUT":
		if m := h.Get("If-Match"); m != "" && o == nil {
			return failure(404, "NoSuchKey")
		} else if (m != "" && strings.Trim(m, `"`) != strings.Trim(o.etag, `"`)) || (h.Get("If-None-Match") != "" && o != nil) {
			return failure(412, "PreconditionFailed")
		}
		o = &object{body, fmt.Sprintf(`"%x"`, md5.Sum(body)), time.Now()}
		s.obj[key] = o
		if strings.HasSuffix(key, "leader-lock") && strings.HasPrefix(string(body), "t4") {
			note = " " + strings.ReplaceAll(string(body), "\n", "; ")
		}
		return answer{200, map[string]string{"ETag": o.etag}, nil}
	case method == "GET" || method == "HEAD":
		if o == nil {
			return failure(404, "NoSuchKey")
		}
		a = answer{200, map[string]string{"ETag": o.etag, "Last-Modified": o.at.UTC().Format(http.TimeFormat)}, o.data}
		if rg, ok := strings.CutPrefix(h.Get("Range"), "bytes="); ok {
			x, y, _ := strings.Cut(rg, "-")
			lo, _ := strconv.Atoi(x)
			hi, err := strconv.Atoi(y)
			if err != nil || hi >= len(o.data) {
				hi = len(o.data) - 1
			}
			if lo >= len(o.data) {
				return failure(416, "InvalidRange")
			}
			a.code, a.body = 206, o.data[lo:hi+1]
			a.hdr["Content-Range"] = fmt.Sprintf("bytes %d-%d/%d", lo, hi, len(o.data))
		}
		return a
	}
	return failure(501, "NotImplemented")
}

func (s *store) list(q url.Values) answer {
	after := max(q.Get("start-after"), q.Get("continuation-token"))
	var keys []string
	for k := range s.obj {
		if strings.HasPrefix(k, q.Get("prefix")) && k > after {
			keys = append(keys, k)
		}
	}
	sort.Strings(keys)
	n, _ := strconv.Atoi(q.Get("max-keys"))
	b := "<ListBucketResult>"
	if n > 0 && len(keys) > n {
		keys = keys[:n]
		b += "<IsTruncated>true</IsTruncated><NextContinuationToken>" + keys[n-1] + "</NextContinuationToken>"
	} else {
		b += "<IsTruncated>false</IsTruncated>"
	}
	var sb strings.Builder
	for _, k := range keys {
		o := s.obj[k]
		fmt.Fprintf(&sb, "<Contents><Key>%s</Key><LastModified>%s</LastModified><ETag>%s</ETag><Size>%d</Size></Contents>",
			k, o.at.UTC().Format("2006-01-02T15:04:05.000Z"), o.etag, len(o.data))
	}
	return answer{200, nil, []byte(b + sb.String() + "</ListBucketResult>")}
}

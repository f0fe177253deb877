// Kamaji deletes a control plane's keys together with it. With Retain, the operator keeps the state just
// before that as a retained branch. Unlike a mark, a branch outlasts the history's retention.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

var schemaPrefix = regexp.MustCompile(`^/[^/]+/`)

// followControlPlanes notices when one has gone, since the Database may stay for longer than its history.
func (j *job) followControlPlanes(ctx context.Context, store *unstructured.Unstructured) error {
	r := j.record
	users, _, _ := unstructured.NestedStringSlice(store.Object, "status", "usedBy")
	if len(users) > 0 {
		// The control planes work without it, and the next pass tries again.
		if err := j.notePrefixes(ctx); err != nil {
			log.FromContext(ctx).Error(err, "cannot set the database's etcd_prefix", "database", r.path())
		}
	}
	if slices.Equal(users, r.UsedBy) {
		return nil
	}
	if slices.ContainsFunc(r.UsedBy, func(name string) bool { return !slices.Contains(users, name) }) {
		if err := j.keepControlPlanes(ctx); err != nil {
			return err
		}
	}
	r.UsedBy = users
	return j.save(ctx, r)
}

// notePrefixes tells the database where its objects are. Kamaji gives each control plane a role
// that is named after its prefix. Earlier prefixes stay, because the history has their objects.
func (j *job) notePrefixes(ctx context.Context) error {
	f, _, err := j.enterDatabase(ctx)
	if err != nil {
		return err
	}
	e, err := f.describe(ctx, j.record.Database)
	if err != nil {
		return err
	}
	s, err := j.enter(f, j.record)
	if err != nil {
		return err
	}
	var roles struct {
		Items []struct {
			Name        string
			Permissions []struct{ Prefix string }
		}
	}
	if err := s.call(ctx, "GET", "/roles", nil, &roles); err != nil {
		return err
	}
	prefixes := strings.Fields(e.text("etcd_prefix"))
	known := len(prefixes)
	for _, role := range roles.Items {
		prefix := "/" + role.Name
		isKnown := slices.ContainsFunc(prefixes, func(p string) bool { return strings.Trim(p, "/") == role.Name })
		if !isKnown && slices.Contains(role.Permissions, struct{ Prefix string }{prefix + "/"}) {
			prefixes = append(prefixes, prefix)
		}
	}
	if len(prefixes) == known {
		return nil
	}
	return f.call(ctx, "PATCH", "/databases/"+j.record.Database, fields{"etcd_prefix": strings.Join(prefixes, " ")}, nil)
}

func (j *job) keepControlPlanes(ctx context.Context) error {
	r, spec := j.record, j.db.Spec
	if !spec.KamajiDataStore || spec.DeletionPolicy == "Delete" || !r.Created || !r.Expires.IsZero() {
		return nil
	}
	revisions, err := j.findRemovals(ctx)
	for _, revision := range slices.Backward(revisions) {
		if err == nil {
			err = j.keepRevision(ctx, revision-1)
		}
	}
	if err != nil {
		return fmt.Errorf("cannot keep the keys that Kamaji has deleted (kamajiDataStore: false gives them up): %w", err)
	}
	return nil
}

// findRemovals returns, newest first, Kamaji's last deletion in each schema, if it left no key. Kamaji
// has the record's certificate, while each API server is a user of its own.
func (j *job) findRemovals(ctx context.Context) (revisions []int64, err error) {
	f, _, err := j.enterDatabase(ctx)
	if err != nil {
		return nil, err
	}
	s, err := j.enter(f, j.record)
	if err != nil {
		return nil, err
	}
	seen := map[string]bool{"": true}
	err = s.list(ctx, "/revisions?deleted_only=true&user="+j.record.user(), func(change entry) error {
		keys, _ := change["keys"].([]any)
		if len(keys) == 0 {
			return nil
		}
		prefix := schemaPrefix.FindString(fmt.Sprint(keys[0]))
		if seen[prefix] {
			return nil
		}
		seen[prefix] = true
		var left entry
		route := "/keys?count_only=true&rev=" + change.text("revision") + "&prefix=" + url.QueryEscape(prefix)
		if err := s.call(ctx, "GET", route, nil, &left); err != nil || left.text("count") != "0" {
			return err
		}
		revision, err := json.Number(change.text("revision")).Int64()
		revisions = append(revisions, revision)
		return err
	})
	return revisions, err
}

// keepRevision can save the record last, because a repetition finds the branch by its name.
func (j *job) keepRevision(ctx context.Context, revision int64) error {
	r := &record{Namespace: j.root.Namespace, Database: j.root.Database, Created: true,
		Branch: path.Join(j.record.Branch, fmt.Sprint("kamaji-", revision))}
	kept, err := j.descendants(ctx, j.record)
	if err != nil || slices.ContainsFunc(kept, func(other *record) bool { return other.Branch == r.Branch }) {
		return err
	}
	if len(r.hostLabel()) > maxHostLabel {
		return fmt.Errorf("the host name %s would be too long", r.hostLabel())
	}
	branch := job{operator: j.operator, db: &Database{Spec: DatabaseSpec{Branch: Branch{Revision: revision}}}, record: r, root: j.root}
	if err := branch.fork(ctx); isProblem(err, "compacted") {
		log.FromContext(ctx).Error(err, "the history no longer has the keys that Kamaji has deleted", "database", j.record.path())
		return nil
	} else if err != nil {
		return err
	}
	for n := 1; ; n++ {
		name := fmt.Sprint(shorten(j.db.Name, 50), "-kamaji-", n)
		r.name = dataName(r.Namespace, name)
		if taken, err := j.load(ctx, r.name); err != nil {
			return err
		} else if taken == nil {
			log.FromContext(ctx).Info("kept the keys that Kamaji has deleted", "database", r.path(), "retained", name)
			return j.save(ctx, r)
		}
	}
}

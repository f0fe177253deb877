// How a Database gets its data: as a new database, as a branch, or by adoption.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

// claim makes the object the owner of a record. It is the only way to one, and stays in the namespace.
func (j *job) claim(ctx context.Context) error {
	adopt := j.db.Spec.Adopt
	r, err := j.load(ctx, recordName(j.db))
	if err == nil && r != nil && r.Namespace == j.db.Namespace && j.isSpent(ctx, r) {
		r, err = nil, j.erase(ctx, r)
	}
	switch {
	case err != nil:
		return err
	case r != nil && r.Namespace != j.db.Namespace, r == nil && adopt.Retained != "":
		return j.nothingToAdopt()
	case r != nil && r.OwnerUID == j.db.UID:
		if err := j.catchUp(ctx, r); err != nil {
			return err
		}
		return j.hold(ctx, r)
	case r != nil:
		if isOwned, err := j.hasOwner(ctx, r); isOwned || err != nil {
			return cmp.Or(err, failure("InUse", "the Database %s owns this data", r.Owner))
		}
		if adopt == (Adopt{}) {
			return failure("DataExists", "an earlier Database %s has left its data: create this one "+
				"with adopt.retained: %[1]s, or with another name", j.db.Name)
		}
		r.Settings, r.Refused = nil, nil
		r.Created = r.Created || adopt.Retained != "" && r.Branch == "" // an adoption never creates
	case j.db.Spec.Branch.Parent != "":
		r, err = j.planBranch(ctx)
	default:
		r, err = j.planDatabase(ctx)
	}
	if err != nil {
		return err
	}
	r.name, r.Namespace, r.Owner, r.OwnerUID = recordName(j.db), j.db.Namespace, j.db.Name, j.db.UID
	if err := j.save(ctx, r); err != nil {
		return err
	}
	return j.hold(ctx, r)
}

// catchUp corrects a record that was restored from the middle of the creation.
func (j *job) catchUp(ctx context.Context, r *record) (err error) {
	if r.Created || j.db.Spec.Adopt != (Adopt{}) {
		return nil
	}
	if r.Created, err = j.hasHadData(ctx, j.db); err != nil || !r.Created {
		return err
	}
	return j.save(ctx, r)
}

// nothingToAdopt does not tell whether another namespace has such data.
func (j *job) nothingToAdopt() error {
	adopt := j.db.Spec.Adopt
	return failure("NothingToAdopt", "the namespace %s has no data under the name %s",
		j.db.Namespace, cmp.Or(adopt.Retained, adopt.Existing, j.db.Name))
}

func (j *job) hold(ctx context.Context, r *record) (err error) {
	root := r
	if r.Branch != "" {
		if root, err = j.load(ctx, r.Database); err != nil {
			return err
		}
		if root == nil || root.Namespace != r.Namespace {
			return failure("DataMissing", "the record of the database %s is missing", r.Database)
		}
	}
	j.record, j.root = r, root
	return nil
}

func (j *job) planDatabase(ctx context.Context) (*record, error) {
	fleets, err := j.candidates(ctx)
	if err != nil {
		return nil, err
	}
	name, chosen := recordName(j.db), fleets[0]
	if j.db.Spec.Adopt.Existing != "" {
		chosen, err = j.findExisting(ctx, name, fleets)
	} else {
		err = j.checkNew(ctx, name, chosen)
	}
	if err != nil {
		return nil, err
	}
	return &record{Database: name, Fleet: chosen.name, ca: newCA(name, j.now())}, nil
}

// checkNew also asks the fleets that the spec excludes: the spec may have changed since the record was lost.
func (j *job) checkNew(ctx context.Context, name string, chosen *fleet) error {
	hasHadData, err := j.hasHadData(ctx, j.db)
	if err != nil {
		return err
	}
	found, err := j.survey(ctx, name, func(fleet string) bool { return !hasHadData && fleet != chosen.name && j.hasLacked(fleet, name) })
	if len(found) > 0 {
		return failure("DataExists", "the fleet %s already has this database: create the object "+
			"with adopt.existing: %s, or with another name", found[0].fleet.name, name)
	}
	if err == nil && hasHadData {
		return j.lostRecord()
	}
	return err
}

func (j *job) findExisting(ctx context.Context, name string, allowed []*fleet) (*fleet, error) {
	named := j.db.Spec.Fleet
	found, err := j.survey(ctx, name, func(fleet string) bool { return named != "" && fleet != named })
	found = slices.DeleteFunc(found, func(l listing) bool {
		return l.entry.namespace() != j.db.Namespace || !slices.ContainsFunc(allowed, func(f *fleet) bool { return f.name == l.fleet.name })
	})
	if err != nil || len(found) == 0 {
		return nil, cmp.Or(err, j.nothingToAdopt())
	}
	if len(found) > 1 {
		return nil, ambiguous(name, found[0].fleet, found[1].fleet)
	}
	return found[0].fleet, nil
}

func (j *job) parent(ctx context.Context) (*record, error) {
	var parent Database
	name := j.db.Spec.Branch.Parent
	if err := j.kube.Get(ctx, client.ObjectKey{Namespace: j.db.Namespace, Name: name}, &parent); client.IgnoreNotFound(err) != nil {
		return nil, err
	} else if err != nil {
		return nil, failure("ParentNotFound", "the Database %s does not exist in the namespace %s", name, j.db.Namespace)
	}
	r, err := j.load(ctx, recordName(&parent))
	if err == nil && (r == nil || r.OwnerUID != parent.UID || !r.Created || r.isDue(j.now()) || parent.DeletionTimestamp != nil) {
		return nil, failure("ParentNotReady", "the Database %s is not ready", name)
	}
	return r, err
}

func (j *job) planBranch(ctx context.Context) (*record, error) {
	parent, err := j.parent(ctx)
	if err != nil {
		return nil, err
	}
	r := &record{Namespace: parent.Namespace, Database: parent.Database, Branch: path.Join(parent.Branch, branchName(j.db.Name))}
	if len(r.hostLabel()) > maxHostLabel {
		return nil, failure("InvalidSpec", "the host name %s would be too long: use a shorter name", r.hostLabel())
	}
	probe := *j
	if err := probe.hold(ctx, r); err != nil {
		return nil, err
	}
	_, s, err := probe.enterDatabase(ctx)
	if err != nil {
		return nil, err
	}
	if err := j.sweep(ctx, probe.root); err != nil {
		return nil, err
	}
	// Once the record exists, a branch of this name counts as the operator's own.
	if err := s.call(ctx, "GET", branchRoute(r.Branch), nil, nil); !isNotFound(err) {
		return nil, cmp.Or(err, failure("DataExists", "the branch %s exists already: use another name", r.path()))
	}
	if hasHadData, err := j.hasHadData(ctx, j.db); hasHadData || err != nil {
		return nil, cmp.Or(err, j.lostRecord())
	}
	return r, nil
}

// hasExpired is true once the fleet has removed a branch that is due. If it cannot say, a later pass asks again.
func (j *job) hasExpired(ctx context.Context, r *record) bool {
	if !r.isDue(j.now()) {
		return false
	}
	if r.OwnerUID == j.db.UID && j.db.Status.State == "Expired" {
		return true // asking would wake its database in every pass
	}
	other := *j
	var s *session
	err := other.hold(ctx, r)
	if err == nil {
		_, s, err = other.enterDatabase(ctx)
	}
	if err == nil {
		err = s.call(ctx, "GET", branchRoute(r.Branch), nil, nil)
	}
	return s != nil && isNotFound(err)
}

// isSpent is true for a retained branch that has expired since.
func (j *job) isSpent(ctx context.Context, r *record) bool {
	return r.Owner == "" && j.hasExpired(ctx, r)
}

// sweep keeps the records of expired branches from piling up. No object is left to remove them.
func (j *job) sweep(ctx context.Context, root *record) error {
	branches, err := j.descendants(ctx, root)
	for _, branch := range branches {
		if err == nil && j.isSpent(ctx, branch) {
			err = j.erase(ctx, branch)
		}
	}
	return err
}

// enterDatabase first makes sure that the fleet has the database, so "not found" is about a branch.
func (j *job) enterDatabase(ctx context.Context) (*fleet, *session, error) {
	at, err := j.locate(ctx)
	if err != nil {
		return nil, nil, err
	}
	s, err := j.enter(at.fleet, j.root)
	return at.fleet, s, err
}

func (j *job) create(ctx context.Context) (err error) {
	r := j.record
	if r.Branch != "" {
		err = j.fork(ctx)
	} else {
		err = j.createDatabase(ctx)
	}
	if reasonOf(err) == "Refused" {
		// Nothing exists, so the next pass may choose again.
		j.record, j.root = nil, nil
		return errors.Join(err, j.forget(ctx, r))
	}
	if err != nil {
		return err
	}
	log.FromContext(ctx).Info("created", "database", r.path(), "fleet", j.root.Fleet)
	r.Created = true
	return j.save(ctx, r)
}

func refusedIf(err error) error {
	if isRefusal(err) {
		return failure("Refused", "%w", err)
	}
	return err
}

func (j *job) createDatabase(ctx context.Context) error {
	r, adopts := j.record, j.db.Spec.Adopt.Existing != ""
	f, err := j.fleet(ctx, r.Fleet)
	if err != nil {
		return err
	}
	e, err := f.describe(ctx, r.Database)
	switch {
	case err != nil:
		return err
	case adopts && e.namespace() != r.Namespace:
		return failure("Refused", "%w", j.nothingToAdopt())
	case adopts:
		return j.adoptExisting(ctx, f, e)
	case e.belongsTo(r) && e["state"] == "creating":
		return failure("Pending", "the fleet %s is creating the database", f.name)
	case e.belongsTo(r):
		return nil
	}
	request, err := settingsOf(j.db)
	if err != nil {
		return err
	}
	if err := j.noteSettings(ctx, request); err != nil {
		return err
	}
	request["name"], request["labels"], request["client_ca"] = r.Database, fields{namespaceLabel: r.Namespace}, string(r.ca.cert)
	if key := j.db.Spec.SealKey; key != "" {
		request["seal_key"] = key
	}
	if err = f.call(ctx, "POST", "/databases", request, nil); isRefusal(err) {
		// An earlier request whose answer was lost may have won.
		if e, err := f.describe(ctx, r.Database); err != nil || e.belongsTo(r) {
			return cmp.Or(err, failure("Pending", "the fleet %s is creating the database", f.name))
		}
	}
	return refusedIf(err)
}

// adoptExisting adds the operator's CA, so clients of an earlier one keep working.
func (j *job) adoptExisting(ctx context.Context, f *fleet, e entry) error {
	r := j.record
	if !e.belongsTo(r) {
		cas := strings.TrimLeft(strings.TrimSpace(e.text("client_ca"))+"\n"+string(r.ca.cert), "\n")
		if err := f.call(ctx, "PATCH", "/databases/"+r.Database, fields{"client_ca": cas}, nil); err != nil {
			return refusedIf(err)
		}
	}
	return nil
}

func (j *job) fork(ctx context.Context) error {
	r, spec := j.record, j.db.Spec.Branch
	f, s, err := j.enterDatabase(ctx)
	if err != nil {
		return err
	}
	var branch struct{ Expires int64 } // in milliseconds
	if err = s.call(ctx, "GET", branchRoute(r.Branch), nil, &branch); isNotFound(err) {
		if j.db.Spec.Adopt != (Adopt{}) {
			return j.nothingToAdopt()
		}
		request := fields{"name": path.Base(r.Branch)}
		if from := path.Dir(r.Branch); from != "." {
			request["from"] = from
		}
		if spec.Time != "" {
			request["at"] = spec.Time
		}
		if spec.Revision != 0 {
			request["rev"] = strconv.FormatInt(spec.Revision, 10)
		}
		if ttl, _ := time.ParseDuration(spec.ExpiresAfter); ttl > 0 {
			request["ttl"] = int64(ttl.Seconds())
		}
		if err = s.call(ctx, "POST", "/branches", request, &branch); !isProblem(err, "already-exists") {
			err = refusedIf(err)
		}
	}
	if err != nil {
		return err
	}
	if branch.Expires != 0 {
		r.Expires = time.UnixMilli(branch.Expires)
	}
	if s, err = j.enter(f, r); err != nil {
		return err
	}
	if err := s.call(ctx, "POST", "/users", fields{"name": r.user()}, nil); err != nil && !isProblem(err, "already-exists") {
		return err
	}
	return s.call(ctx, "PUT", "/users/"+r.user()+"/roles/root", nil, nil)
}

// settingsOf returns the settings that the spec has, by their names in the catalog.
func settingsOf(db *Database) (fields, error) {
	spec, settings := db.Spec, fields{}
	if spec.Quota != "" {
		quota, err := resource.ParseQuantity(spec.Quota)
		if err != nil {
			return nil, failure("InvalidSpec", "quota: %w", err)
		}
		settings["quota_bytes"] = quota.Value()
	}
	if spec.HistoryRetention != "" {
		settings["history_retention"] = spec.HistoryRetention
	}
	// Kamaji turns the API server's own compaction off.
	if spec.KamajiDataStore && spec.Compaction == (Compaction{}) {
		spec.Compaction.Keep = "5m"
	}
	if spec.Compaction.Keep != "" {
		settings["auto_compaction_mode"], settings["auto_compaction_retention"] = "periodic", spec.Compaction.Keep
	} else if n := spec.Compaction.KeepRevisions; n != 0 {
		settings["auto_compaction_mode"], settings["auto_compaction_retention"] = "revision", strconv.FormatInt(n, 10)
	}
	return settings, nil
}

// noteSettings comes before they are sent, so that a later pass knows to remove them.
func (j *job) noteSettings(ctx context.Context, settings fields) error {
	r := j.record
	names := slices.AppendSeq(slices.Clone(r.Settings), maps.Keys(settings))
	slices.Sort(names)
	if names = slices.Compact(names); slices.Equal(names, r.Settings) {
		return nil
	}
	r.Settings = names
	return j.save(ctx, r)
}

// applySettings leaves alone what the spec has never had. Otherwise adopting data could cut its history.
func (j *job) applySettings(ctx context.Context, f *fleet, e entry) error {
	r := j.record
	wanted, err := settingsOf(j.db)
	if err != nil {
		return err
	}
	if err := j.noteSettings(ctx, wanted); err != nil {
		return err
	}
	changes := maps.Clone(wanted)
	maps.DeleteFunc(changes, func(name string, value any) bool { return e.text(name) == fmt.Sprint(value) })
	for _, name := range r.Settings {
		if wanted[name] == nil && name == "quota_bytes" {
			changes[name] = 0
		} else if wanted[name] == nil {
			changes[name] = ""
		}
	}
	if len(changes) > 0 {
		if err := f.call(ctx, "PATCH", "/databases/"+r.Database, changes, nil); err != nil {
			return refusedIf(err)
		}
	}
	if names := slices.Sorted(maps.Keys(wanted)); !slices.Equal(names, r.Settings) {
		r.Settings = names
		return j.save(ctx, r)
	}
	return nil
}

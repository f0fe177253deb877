// One pass over a Database. Each step can be repeated, and saves its intent before it acts.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

type operator struct {
	kube                client.Client // without a cache: a stale record could repeat a step that is over
	readSecret          secretReader  // of a tenant
	namespace           string        // of the operator, the fleets, the records and the Services
	resync              time.Duration
	certificateLifetime time.Duration
	now                 func() time.Time
	transport           func(address string, config *tls.Config) http.RoundTripper
	checkHost           func(ctx context.Context, address, host string, roots *x509.CertPool) error

	logins      sync.Map // by the Fleet's name
	inventories sync.Map // by the Fleet's name: the names of its databases when it last responded
	busy        sync.Map // by the namespace and the database's name: a database and its branches take turns

	mutex    sync.Mutex
	arriving map[*job]string // the fleet that each running pass has chosen, and that may not count its database yet
}

func (o *operator) own(name string) client.ObjectKey {
	return client.ObjectKey{Namespace: o.namespace, Name: name}
}

type job struct {
	*operator
	db      *Database
	record  *record // nil until db owns it
	root    *record // the same, or that of a branch's database
	status  DatabaseStatus
	isReady bool
	wait    time.Duration
}

// After errNotSaved, the record in memory may differ from the stored one, so the pass must end.
var errNotSaved = errors.New("cannot save the operator's record")

// A reasoned error gives a condition its reason.
type reasoned struct {
	error
	reason string
}

func (r reasoned) Unwrap() error { return r.error }

func failure(reason, format string, arguments ...any) error {
	return reasoned{fmt.Errorf(format, arguments...), reason}
}

func reasonOf(err error) string {
	r, _ := errors.AsType[reasoned](err)
	return r.reason
}

func (j *job) returnAt(t time.Time) { j.wait = max(min(j.wait, t.Sub(j.now())), time.Millisecond) }

func (o *operator) Reconcile(ctx context.Context, request reconcile.Request) (reconcile.Result, error) {
	j := &job{operator: o, db: &Database{}, wait: o.resync}
	if err := o.kube.Get(ctx, request.NamespacedName, j.db); err != nil {
		return reconcile.Result{}, client.IgnoreNotFound(err)
	}
	database, err := j.findDatabase(ctx)
	if err == nil {
		turn := j.db.Namespace + "/" + database
		if _, isBusy := o.busy.LoadOrStore(turn, true); isBusy {
			return reconcile.Result{RequeueAfter: 200 * time.Millisecond}, nil
		}
		defer o.busy.Delete(turn)
		defer j.arrived()
		if j.db.DeletionTimestamp == nil {
			err = j.run(ctx)
		} else if err = j.release(ctx); err == nil {
			return reconcile.Result{}, client.IgnoreNotFound(j.setFinalizer(ctx, controllerutil.RemoveFinalizer))
		} else if reasonOf(err) == "InUse" {
			err = errors.Join(err, j.keepServing(ctx))
		}
	}
	if err = errors.Join(err, j.report(ctx, err)); err != nil {
		return reconcile.Result{}, err
	}
	return reconcile.Result{RequeueAfter: j.wait}, nil
}

// findDatabase returns the name of the database that the object is, or is a branch of.
func (j *job) findDatabase(ctx context.Context) (string, error) {
	name := recordName(j.db)
	r, err := j.load(ctx, name)
	if err == nil && r == nil && j.db.Spec.Branch.Parent != "" && j.db.DeletionTimestamp == nil {
		r, err = j.parent(ctx)
	}
	if r != nil && r.Namespace == j.db.Namespace {
		name = r.Database
	}
	return name, err
}

func (j *job) setFinalizer(ctx context.Context, change func(client.Object, string) bool) error {
	old := clone(j.db)
	if !change(j.db, finalizer) {
		return nil
	}
	return j.kube.Patch(ctx, j.db, client.MergeFromWithOptions(old, client.MergeFromWithOptimisticLock{}))
}

func (j *job) run(ctx context.Context) error {
	if err := j.setFinalizer(ctx, controllerutil.AddFinalizer); err != nil {
		return err
	}
	if err := j.claim(ctx); err != nil {
		return err
	}
	if j.hasExpired(ctx, j.record) {
		j.status.State = "Expired"
		return errors.Join(j.deleteService(ctx, j.record), j.deleteDataStore(ctx))
	}
	if !j.record.Created {
		if err := j.create(ctx); err != nil {
			return err
		}
	}
	if err := j.noteData(ctx); err != nil {
		return err
	}
	// Neither a move that cannot go on nor missing data may keep the certificate from being renewed.
	moveErr := j.move(ctx)
	if errors.Is(moveErr, errNotSaved) {
		return moveErr
	}
	at, err := j.route(ctx)
	if errors.Is(err, errNotSaved) || errors.Is(err, errNoFleet) {
		return errors.Join(moveErr, err)
	}
	f, publishErr := at.fleet, error(nil)
	if f == nil {
		f, publishErr = j.fleet(ctx, j.root.Fleet)
	}
	if publishErr == nil {
		publishErr = j.publish(ctx, f)
	}
	if publishErr != nil {
		return errors.Join(moveErr, publishErr)
	}
	if err == nil && at.entry.belongsTo(j.root) {
		if err = j.observe(ctx, f, at.entry); errors.Is(err, errNotSaved) {
			return err
		}
	}
	return errors.Join(moveErr, err, j.writeDataStore(ctx, f))
}

// route points the host name at the fleet that has the database. If in doubt, it leaves it as it is.
func (j *job) route(ctx context.Context) (listing, error) {
	if r := j.root; r.Move != nil {
		j.returnAt(j.now().Add(time.Second))
		return j.ask(ctx, r.Fleet, r.Database) // the source may still serve it
	}
	at, err := j.locate(ctx)
	if err == nil {
		err = j.writeService(ctx, at.fleet, j.record)
	} else if reasonOf(err) == "DataMissing" {
		j.status.State = "Missing"
	}
	return at, err
}

// observe wakes nothing. So all that it knows of a branch is that its database is there.
func (j *job) observe(ctx context.Context, f *fleet, e entry) error {
	if j.record.Branch != "" {
		j.status.State, j.isReady = "Branched", true
		if now := j.now(); j.record.isDue(now) { // the fleet still has it, so ask less and less often
			j.returnAt(now.Add(time.Second + now.Sub(j.record.Expires)))
		} else if !j.record.Expires.IsZero() {
			j.returnAt(j.record.Expires)
		}
		// The API server refuses these together with spec.branch, but cannot know what is adopted.
		if s := j.db.Spec; s.Fleet+s.Quota+s.HistoryRetention != "" || s.FleetSelector != nil || s.Compaction != (Compaction{}) {
			return failure("InvalidSpec", "the adopted data is a branch, which has the fleet and the settings of its parent")
		}
		return nil
	}
	if state := e.text("run_state"); state != "" {
		j.status.State = strings.ToUpper(state[:1]) + state[1:]
	}
	j.status.SizeBytes, _ = strconv.ParseInt(e.text("size_bytes"), 10, 64)
	j.status.Size = formatSize(j.status.SizeBytes)
	if e["state"] != "ready" || e["run_state"] == "failed" {
		return failure("DatabaseFailed", "the fleet %s cannot serve the database: %s", f.name, cmp.Or(e.text("problem"), e.text("state")))
	}
	j.isReady = true
	return j.applySettings(ctx, f, e)
}

func formatSize(bytes int64) string {
	unit := ""
	for _, next := range []string{"Ki", "Mi", "Gi", "Ti"} {
		if bytes >= 10240 {
			bytes, unit = (bytes+512)/1024, next
		}
	}
	return fmt.Sprint(bytes, unit)
}

// condition takes its reason and message from the error, if it has one.
func condition(name string, holds bool, reason string, err error, of client.Object) metav1.Condition {
	c := metav1.Condition{Type: name, Status: metav1.ConditionFalse, Reason: reason, ObservedGeneration: of.GetGeneration()}
	if holds {
		c.Status = metav1.ConditionTrue
	}
	if err != nil {
		c.Reason, c.Message = cmp.Or(reasonOf(err), "Error"), strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	return c
}

// report builds the status anew. Of the old one it keeps only the conditions' times.
func (j *job) report(ctx context.Context, err error) error {
	s := j.status
	s.ObservedGeneration, s.Conditions = j.db.Generation, clone(&j.db.Status).Conditions
	switch {
	case j.db.DeletionTimestamp != nil:
		s.State = "Deleting"
	case j.root == nil || !j.record.Created && s.State == "":
		s.State = "Pending"
	case j.root.Move != nil && s.State != "Expired":
		s.State = "Moving"
	case s.State == "":
		s.State = "Unknown"
	}
	if j.root != nil {
		s.Name, s.Fleet, s.Expires = j.record.path(), j.root.Fleet, metav1.NewTime(j.record.Expires)
	}
	ready := condition("Ready", false, s.State, err, j.db)
	if j.isReady {
		ready = condition("Ready", true, "Available", nil, j.db)
	} else if s.State == "Unknown" && ready.Reason == "Error" {
		ready.Status = metav1.ConditionUnknown // clients may well reach a fleet that the operator cannot
	}
	progressing := condition("Progressing", true, s.State, nil, j.db)
	if s.State != "Pending" && s.State != "Moving" && s.State != "Deleting" {
		progressing = condition("Progressing", false, "Settled", nil, j.db)
	}
	for _, c := range []metav1.Condition{ready, progressing, condition("Degraded", err != nil, "AsExpected", err, j.db)} {
		meta.SetStatusCondition(&s.Conditions, c)
	}
	if equality.Semantic.DeepEqual(j.db.Status, *clone(&s)) {
		return nil
	}
	j.db.Status = s
	return client.IgnoreNotFound(j.kube.Status().Update(ctx, j.db))
}

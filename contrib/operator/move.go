// Moving a database to another fleet:
//
//  1. Check that the target can serve it, and save the intent.
//  2. Detach it from the source, and save that.
//  3. Attach it to the target.
//  4. Point the host names there, and save the new fleet.
//
// A pass after a crash goes on from the last save. Two fleets never serve the database at once: an
// attach is sent only after a detach has succeeded, and must win the database's claim in the bucket.
// So the source can safely try to take the database back from a target that refuses or is silent.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/log"
)

type move struct {
	To         string `json:"to"`
	Generation int64  `json:"generation"`          // of the spec that asked for it
	ID         string `json:"id"`                  // in the source's catalog
	Request    fields `json:"request"`             // for the attach. After the detach, nobody else knows it
	Detached   bool   `json:"detached,omitempty"`  // so an attach may be on its way to the target
	MayBeBack  bool   `json:"mayBeBack,omitempty"` // and another to the source
}

// A refusal keeps a move that had to be undone from starting again until the spec changes.
type refusal struct {
	Generation int64  `json:"generation"`
	Message    string `json:"message"`
}

func (j *job) move(ctx context.Context) error {
	r := j.record
	if r.Branch != "" {
		if j.root.Owner == "" { // nobody else would finish the move of a retained database
			return j.finishMove(ctx)
		}
		return nil
	}
	// The spec may have changed since an earlier pass began this one.
	if err := j.finishMove(ctx); err != nil {
		return err
	}
	isRefused := func() bool { return r.Refused != nil && r.Refused.Generation == j.db.Generation }
	if !isRefused() {
		if err := j.planMove(ctx); err != nil || r.Move == nil {
			return err
		}
		to := r.Move.To
		if err := j.finishMove(ctx); err != nil || r.Fleet == to {
			return err
		}
		if !isRefused() {
			return failure("MoveBlocked", "the fleet %s did not respond, so the database is back in the fleet %s", to, r.Fleet)
		}
	}
	return failure("MoveRefused", "the database is back in the fleet %s; change the spec to try again: %s", r.Fleet, r.Refused.Message)
}

// target returns the name of the fleet in which the spec wants the database. Like a pod, it stays when
// the labels change. It moves when its selector does.
func (j *job) target(ctx context.Context, source *fleet) (string, error) {
	r := j.record
	if name := j.db.Spec.Fleet; name != "" {
		return name, nil
	}
	selector, err := selectorOf(j.db)
	if err != nil || selector.String() == r.Selector {
		return r.Fleet, err
	}
	if selector.Matches(source.labels) {
		r.Selector = selector.String()
		return r.Fleet, j.save(ctx, r)
	}
	fleets, err := j.candidates(ctx)
	if err != nil {
		return "", err
	}
	return fleets[0].name, nil
}

func (j *job) planMove(ctx context.Context) error {
	r := j.record
	source, err := j.fleet(ctx, r.Fleet)
	if err != nil {
		return nil // the rest of the pass reports it
	}
	to, err := j.target(ctx, source)
	if err != nil || to == r.Fleet {
		return err
	}
	at, err := j.locate(ctx)
	if errors.Is(err, errNotSaved) {
		return err
	} else if err != nil || r.Fleet != source.name {
		j.returnAt(j.now().Add(time.Second))
		return nil // the rest of the pass reports it, and the next one plans from the corrected record
	}
	e := at.entry
	m := &move{To: to, Generation: j.db.Generation, ID: e.text("id"), Request: e.attachment()}
	if err := j.checkTarget(ctx, source, m); err != nil {
		return err
	}
	log.FromContext(ctx).Info("moving", "database", r.Database, "from", r.Fleet, "to", to)
	r.Move, r.Selector, r.Refused = m, "", nil
	if err := j.save(ctx, r); err != nil {
		return err
	}
	_ = j.report(ctx, nil) // the end of the pass writes the status again
	return nil
}

// checkTarget changes nothing. The dry run reads the bucket with the target's credentials and seal key.
func (j *job) checkTarget(ctx context.Context, source *fleet, m *move) error {
	if m.To == source.name {
		return nil
	}
	target, err := j.fleet(ctx, m.To)
	switch {
	case err != nil:
	case target.port.Port != source.port.Port:
		err = errors.New("the fleets have different ports, so the endpoint would change")
	default:
		// Clients have the source's ca.crt. The target's differs for a while after the CA's renewal.
		if err = j.checkHost(ctx, target.address, target.hostOf(j.root), source.roots); err == nil {
			err = target.call(ctx, "POST", "/databases/"+j.root.Database+":attach?dry_run=true", m.Request, nil)
		}
	}
	if err != nil {
		return failure("MoveBlocked", "cannot move to the fleet %s: %w", m.To, err)
	}
	return nil
}

func (j *job) finishMove(ctx context.Context) error {
	r := j.root
	if r.Move == nil {
		return nil
	}
	err := j.advanceMove(ctx)
	if err == nil || r.Move == nil || errors.Is(err, errNotSaved) {
		return err
	}
	// The record may be older than the move's end, or an administrator has attached the database.
	// The source does not count, because a detach may still be running there.
	if at, searchErr := j.search(ctx); searchErr == nil && at.fleet.name != r.Fleet {
		return j.settleIn(ctx, at.fleet)
	}
	if errors.Is(err, errNoFleet) {
		return fmt.Errorf("%w; install it again, or attach %v to another fleet", err, r.Move.Request["url"])
	}
	return err
}

func (j *job) advanceMove(ctx context.Context) error {
	r, m := j.root, j.root.Move
	if !m.Detached {
		if err := j.detach(ctx); err != nil {
			return err
		}
	}
	f, err := j.attach(ctx, m.To)
	givesUp := isRefusal(err) || errors.Is(err, errSilent) || errors.Is(err, errNoFleet) || !j.stillWants(m)
	if err == nil && m.To != r.Fleet {
		r.Refused = nil
	} else if m.To != r.Fleet && givesUp {
		if isRefusal(err) && !m.MayBeBack { // or else the source's claim may be the reason
			r.Refused = &refusal{m.Generation, err.Error()}
		}
		m.MayBeBack = true
		if err := j.save(ctx, r); err != nil {
			return err
		}
		var backErr error
		if f, backErr = j.attach(ctx, r.Fleet); backErr == nil {
			err = nil
		} else {
			err = fmt.Errorf("%w; nor can it go back: %w", err, backErr)
		}
	}
	if err != nil {
		return fmt.Errorf("cannot attach the database: %w", err)
	}
	return j.settleIn(ctx, f)
}

// stillWants is false if in doubt. The next plan then decides.
func (j *job) stillWants(m *move) bool {
	return j.record == j.root && j.db.DeletionTimestamp == nil && j.db.Generation == m.Generation
}

var errSilent = errors.New("the outcome is unknown")

// Only a successful attach counts: a fleet may list a database that it has not claimed.
func (j *job) attach(ctx context.Context, name string) (*fleet, error) {
	r := j.root
	f, err := j.fleet(ctx, name)
	if err != nil {
		return nil, err
	}
	err = f.call(ctx, "POST", "/databases/"+r.Database+":attach", r.Move.Request, nil)
	if err != nil && !isRefusal(err) {
		if _, readErr := f.describe(ctx, r.Database); readErr != nil {
			err = fmt.Errorf("%w: %w", errSilent, err)
		}
	}
	return f, err
}

// detach looks at the spec and the target again, since the intent may be old. An earlier detach may
// still be running, so a move that is called off goes on too, and ends in the source.
func (j *job) detach(ctx context.Context) error {
	r, m := j.root, j.root.Move
	source, err := j.fleet(ctx, r.Fleet)
	if err != nil {
		return err
	}
	e, err := source.describe(ctx, r.Database)
	if err != nil {
		return err
	}
	isServed := e.belongsTo(r)
	if isServed {
		m.Request = e.attachment()
	}
	m.To = cmp.Or(j.db.Spec.Fleet, m.To)
	if err := j.checkTarget(ctx, source, m); err != nil {
		if isServed && j.stillWants(m) {
			return err
		}
		m.To = r.Fleet
	}
	if err := source.call(ctx, "POST", "/databases/"+r.Database+":detach?id="+m.ID, nil, nil); err != nil && !isNotFound(err) {
		if isServed && isRefusal(err) {
			r.Move = nil
			return cmp.Or(j.save(ctx, r), failure("MoveBlocked", "cannot detach the database: %w", err))
		}
		return fmt.Errorf("cannot detach the database: %w", err)
	}
	m.Detached = true
	return j.save(ctx, r)
}

package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"pier/api/client"
	"pier/blobsync/store"
	"pier/cluster"
	"pier/fsm"
)

const (
	certificateWarning = 14 * 24 * time.Hour // before a certificate expires
	oldSecretWarning   = 7 * 24 * time.Hour  // before clients must trust the new CA
	blobsLate          = time.Minute         // how long a blob may be missing on this node
)

// doctor checks one node. Its checks change nothing, and each problem comes with a remedy.
type doctor struct{ *parts }

func (d *doctor) examine(ctx context.Context) []client.Finding {
	out := []client.Finding{
		d.checkMembership(), d.checkStrangers(ctx), d.checkExposure(), d.checkCertificate(), d.checkHostnames(),
		d.checkClientCAs(), d.checkSecret(),
		d.checkRotation(), d.checkDataDir(), d.checkDisk(), d.checkBlobs(), d.checkAudit(), d.checkGossip(ctx),
	}
	return slices.DeleteFunc(out, func(f client.Finding) bool { return f.Check == "" }) // checks that don't apply
}

func (d *doctor) checkMembership() client.Finding {
	const check = "membership"
	if err := d.cluster.MembershipError(); err != nil {
		return client.Problem(check, err.Error(), cluster.StartAnew)
	}
	select {
	case <-d.cluster.Ready():
		if !d.cluster.Voting() {
			return client.Warning(check,
				cluster.ErrStaleDisk.Error()+"; it does not vote until every other voter has answered",
				client.MajorityRemedy)
		}
		return client.Fine(check, "the node is a member of its cluster")
	default:
		remedy := "its log names the nodes that it waits for"
		if fault := d.cluster.JoinFault(); fault != nil {
			remedy = fault.Error()
		}
		return client.Warning(check, "the node has not joined its cluster yet", remedy)
	}
}

// checkStrangers finds a second cluster, for example after `pier cluster recover` while most nodes were only cut off.
func (d *doctor) checkStrangers(ctx context.Context) client.Finding {
	const check = "other-cluster"
	clusters, secrets := d.cluster.Strangers(ctx)
	switch {
	case len(clusters) > 0:
		return client.Problem(check,
			"another cluster with other images runs at "+strings.Join(clusters, ", ")+", and clients may reach either",
			"copy the images that you need from one of the two; then stop its nodes, run `pier cluster rejoin` on them, and start them")
	case len(secrets) > 0:
		return client.Problem(check, "nodes with another cluster secret run at "+strings.Join(secrets, ", "),
			"copy cluster.secret from a node with the current images to the nodes that lack these images, and restart them")
	}
	return client.Finding{}
}

func (d *doctor) checkExposure() client.Finding {
	const check = "exposure"
	problem, remedy := exposure(d.cfg, d.state)
	if problem == "" {
		return client.Fine(check, "clients on other machines need TLS and a login")
	}
	return client.Warning(check, problem, remedy)
}

func (d *doctor) checkCertificate() client.Finding {
	const check = "certificate"
	certs := d.tls.certs
	if certs == nil {
		return client.Finding{}
	}
	if err := certs.Fault(); err != nil {
		return client.Problem(check, err.Error(),
			"replace the files with a valid certificate and its key, or see the log for errors of the ACME server")
	}
	names := d.cfg.Access.Hostnames
	if len(names) == 0 {
		names = []string{""}
	}
	now := d.opts.Tuning.Clock()
	for _, name := range names {
		leaf := certificateFor(certs.TLS(), name)
		if leaf == nil {
			return client.Problem(check, "there is no certificate for "+name, "see the log for the reason")
		}
		// Short-lived certificates are renewed later than certificateWarning, so they need a shorter limit.
		if left := leaf.NotAfter.Sub(now); left < min(certificateWarning, leaf.NotAfter.Sub(leaf.NotBefore)/4) {
			return client.Warning(check, "the certificate expires at "+utc(leaf.NotAfter),
				"renew it; no restart is needed")
		}
	}
	return client.Fine(check, "the certificate is valid")
}

// certificateFor returns the certificate that clients get when they ask for name, or nil.
func certificateFor(cfg *tls.Config, name string) *x509.Certificate {
	c, err := cfg.GetCertificate(&tls.ClientHelloInfo{ServerName: name})
	if err != nil || c == nil {
		return nil
	}
	return c.Leaf
}

func utc(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func (d *doctor) checkHostnames() client.Finding {
	const check = "hostnames"
	if d.tls.certs == nil || len(d.cfg.Access.Hostnames) == 0 {
		return client.Finding{}
	}
	var missing []string
	for _, name := range d.cfg.Access.Hostnames {
		if leaf := certificateFor(d.tls.certs.TLS(), name); leaf == nil || leaf.VerifyHostname(name) != nil {
			missing = append(missing, name)
		}
	}
	if missing != nil {
		return client.Warning(check, "the certificate does not cover "+strings.Join(missing, ", "),
			"get a certificate for all names, or remove the name from the setting hostnames")
	}
	return client.Fine(check, "the certificate covers all names of the setting hostnames")
}

func (d *doctor) checkClientCAs() client.Finding {
	const check = "client-ca"
	clients := d.tls.clients
	if clients == nil {
		return client.Finding{}
	}
	if err := clients.Fault(); err != nil {
		return client.Problem(check, "the previous CAs are still in use: "+err.Error(),
			"put CA certificates in PEM into the file of tls-client-ca; no restart is needed")
	}
	if end := clients.Ends(); end.Sub(d.opts.Tuning.Clock()) < certificateWarning {
		return client.Warning(check,
			"a CA for client certificates expires at "+utc(end)+"; the certificates that it signed expire then too",
			"add the next CA to the file of tls-client-ca, and give the clients new certificates")
	}
	return client.Fine(check, "the CAs for client certificates are valid")
}

func (d *doctor) checkSecret() client.Finding {
	const check = "secret"
	path := secretPath(d.cfg)
	mode, err := modeOf(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return client.Problem(check, path+" with the cluster secret is missing; the node can't rejoin after a restart",
			"copy the file from another node before you restart this one")
	case err != nil:
		return client.Problem(check, "can't read the cluster secret: "+err.Error(),
			"make the file readable for the user that runs pier")
	case mode&0o007 != 0:
		return client.Problem(check,
			fmt.Sprintf("every user of this machine can use the cluster secret: %s has mode %04o", path, mode),
			"chmod o= "+path+", and `pier cluster secret rotate` if another user may have read it")
	}
	return client.Fine(check, "only its user can read the cluster secret")
}

// checkRotation checks this node's part of a secret rotation. Package admin checks once for the whole cluster which
// nodes the rotation waits for.
func (d *doctor) checkRotation() client.Finding {
	const check = "secret-rotation"
	r, _, err := d.cluster.Rotator().State()
	if err := cmp.Or(err, d.cluster.Rotator().Fault()); err != nil {
		return client.Problem(check, "the node can't take part in the secret rotation: "+err.Error(),
			"fix that; the rotation waits for this node")
	}
	if r.Step == "" {
		return client.Finding{}
	}
	for _, s := range r.Secrets[1:] {
		end := time.UnixMilli(s.Until)
		if s.Until != 0 && time.Until(end) < oldSecretWarning && d.cfg.Access.TLS == tlsAuto &&
			r.Keep > oldSecretWarning.Milliseconds() {
			return client.Warning(check, "clients that trust only the old CA can't connect after "+utc(end),
				"run `pier ca install HOST:PORT` on all clients")
		}
	}
	return client.Fine(check, "the node has the current secrets")
}

func (d *doctor) checkDataDir() client.Finding {
	const check = "data-directory"
	path := d.cfg.DataDir
	mode, err := modeOf(path)
	switch {
	case err != nil:
		return client.Problem(check, "can't read the data directory: "+err.Error(),
			"make it readable for the user that runs pier")
	case mode&0o002 != 0:
		return client.Problem(check, fmt.Sprintf("every user of this machine can change %s (mode %04o)", path, mode),
			"chmod o= "+path)
	case mode&0o005 != 0:
		return client.Warning(check,
			fmt.Sprintf("every user of this machine can read the images in %s (mode %04o)", path, mode),
			"chmod o= "+path)
	}
	return client.Fine(check, "only its user can access the data directory")
}

func modeOf(path string) (fs.FileMode, error) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, err
	}
	return info.Mode().Perm(), nil
}

func (d *doctor) checkDisk() client.Finding {
	const check = "disk"
	if d.cluster.DiskHangs() {
		return client.Problem(check, "the disk has not answered a write for more than ten seconds, so pushes wait",
			"stop other programs that keep the disk busy, and see the system's log for errors of the disk")
	}
	free, reserve, err := d.store.Space()
	space := fmt.Sprintf("%s free, %s of it reserved", humanize.IBytes(uint64(max(free, 0))),
		humanize.IBytes(uint64(max(reserve, 0))))
	remedy := "delete images (`pier du` shows the largest repositories) or enlarge the disk; " +
		"the setting disk-reserve is " +
		"the space to keep free"
	switch {
	case err != nil:
		return client.Problem(check, "can't measure the disk: "+err.Error(), "see the system's log")
	case free >= 2*reserve:
		return client.Fine(check, space)
	}
	if n := d.reclaimable(); n > 0 {
		remedy = "`pier gc --now` frees " + humanize.IBytes(uint64(n)) + " of deleted and replaced images; or " + remedy
	}
	if free-store.UploadSpace < reserve {
		return client.Problem(check, "the disk is full, so the node refuses pushes: "+space, remedy)
	}
	return client.Warning(check, "the disk is nearly full: "+space, remedy)
}

// reclaimable returns the size of the blobs that only deleted and replaced images need.
func (d *doctor) reclaimable() (sum int64) {
	for after, more := "", true; more; {
		var repos []fsm.Repo
		var err error
		if repos, more, err = d.state.Repositories("", after, retentionBatch); err != nil {
			return 0
		}
		for _, name := range repos {
			after = string(name)
			days, _ := d.state.Reclaimable(name)
			for _, day := range days {
				sum += day.Bytes
			}
		}
	}
	for after, more := "", true; more; more = after != "" {
		var deleted []fsm.Deleted
		var err error
		all := func(fsm.Repo) bool { return true }
		if deleted, after, err = d.state.DeletedRepositories(after, retentionBatch, all); err != nil {
			return sum
		}
		for _, repo := range deleted {
			sum += repo.ImageSize
		}
	}
	return sum
}

func (d *doctor) checkBlobs() client.Finding {
	const check = "blobs"
	if images := d.incompleteImages(); len(images) > 0 {
		return client.Problem(check, "no node has all layers of "+strings.Join(images, ", "),
			"push these images again, restore them with `pier restore TARGET REPOSITORY`, or delete them")
	}
	if f := d.blobs.Stats(); f.Missing > 0 && f.OldestMissing > blobsLate {
		remedy := "start the nodes that have them; the log names the errors"
		if d.cfg.BlobSource != "" {
			remedy = "start the nodes that have them, or make the backup " + d.cfg.BlobSource +
				" readable; the log names the errors"
		}
		return client.Problem(check, fmt.Sprintf("blobs missing on this node: %d, the oldest for %s",
			f.Missing, f.OldestMissing.Round(time.Second)), remedy)
	}
	return client.Fine(check, "the node has its blobs, or is copying them")
}

// incompleteImages returns images with a layer that no node has. It looks at the first 100 such layers.
func (d *doctor) incompleteImages() []string {
	var out []string
	lost := d.blobs.Lost()
	for _, layer := range lost[:min(len(lost), 100)] {
		reasons, err := d.state.Why(layer)
		if err != nil {
			return nil
		}
		for _, r := range reasons {
			if len(r.Tags) > 0 {
				out = append(out, string(r.Repo)+":"+string(r.Tags[0]))
			} else if len(r.Path) > 0 {
				out = append(out, string(r.Repo)+"@"+r.Path[len(r.Path)-1].String())
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func (d *doctor) checkAudit() client.Finding {
	const check = "audit"
	if n := d.audit.Dropped(); n > 0 {
		return client.Warning(check, fmt.Sprintf("lines of the audit log lost since the node started: %d", n),
			"the disk was full or too slow, or very many requests were refused; see pier_audit_dropped_total")
	}
	return client.Fine(check, "the audit log is complete")
}

func (d *doctor) checkGossip(ctx context.Context) client.Finding {
	const check = "gossip"
	unreachable := d.cluster.UDPUnreachable(ctx)
	if len(unreachable) == 0 {
		return client.Fine(check, "UDP works to every node that is up")
	}
	var names []string
	for _, m := range d.cluster.Members() {
		if slices.Contains(unreachable, m.ID) {
			names = append(names, m.Name)
		}
	}
	return client.Warning(check, "UDP does not work to "+strings.Join(names, ", ")+", so failures are noticed later",
		"open the cluster port for UDP as for TCP, in both directions")
}

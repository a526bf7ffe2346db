package admin

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/signature"
)

const maxSigners, maxSignerKeys = 100, 10

// plainName matches the names of signers, and of lists of images in use.
var plainName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,63}$`)

// signers lists and changes the named public keys that policies demand signatures of, and verifies images.
type signers struct {
	state      *fsm.State
	signatures *images.Signatures
}

func (ss signers) routes() []route {
	return []route{
		answer(client.ListSigners, latest(get(ss.list))),
		answer(client.AddSigner, latest(ss.put(true))),
		answer(client.SetSigner, latest(ss.put(false))),
		answer(client.RemoveSigner, latest(ss.remove)),
		answer(client.Verify, latest(ss.verify)),
	}
}

func unknownSigner(status int, code, name string) error {
	return apierr.New(status, code, "no signer has the name %.64q; `pier signer ls` lists the signers", name)
}

func (ss signers) list(context.Context) ([]client.Signer, error) {
	all, err := ss.state.Documents(fsm.KindSigner)
	policies, failed := ss.state.Policies()
	out := []client.Signer{}
	for _, d := range all {
		out = append(out, describeSigner(d, policies))
	}
	return out, errors.Join(err, failed)
}

func describeSigner(d fsm.Document, policies []fsm.PolicyUse) client.Signer {
	out := client.Signer{Name: d.Name, Keys: []string{}}
	keys, _ := signature.ParseKeys(string(d.Body)) // put has checked them
	for _, k := range keys {
		out.Keys, out.Fingerprints = append(out.Keys, k.PEM()), append(out.Fingerprints, k.Fingerprint())
	}
	for _, p := range policies {
		if slices.Contains(p.Signers, d.Name) {
			out.Policies = append(out.Policies, p.Pattern)
		}
	}
	return out
}

// signerDocument checks a request, and returns the signer as it is stored.
func signerDocument(in client.Signer) (fsm.Document, error) {
	if !plainName.MatchString(in.Name) {
		return fsm.Document{}, errors.New("the name of a signer has up to 64 lower-case letters, digits and . _ -")
	}
	keys, err := signature.ParseKeys(strings.Join(in.Keys, "\n"))
	if len(keys) > maxSignerKeys {
		return fsm.Document{}, fmt.Errorf("a signer has at most %d keys", maxSignerKeys)
	}
	d := fsm.Document{Kind: fsm.KindSigner, Name: in.Name}
	for _, k := range keys {
		d.Body = append(d.Body, k.PEM()...)
	}
	return d, err
}

// warnOfSharedKeys warns if one signature would count for two signers.
func warnOfSharedKeys(s *access.Session, d fsm.Document, all []fsm.Document) {
	keys := describeSigner(d, nil).Keys
	for _, other := range all {
		shared := func(key string) bool { return strings.Contains(string(other.Body), key) }
		if other.Name != d.Name && slices.ContainsFunc(keys, shared) {
			s.Request.Warn(other.Name + " has the same key, so one signature counts for both signers")
		}
	}
}

// put returns the handler that adds a signer, or the one that replaces its keys.
func (ss signers) put(isNew bool) handler[client.Signer, client.Signer] {
	return func(ctx context.Context, s *access.Session, in client.Signer) (out client.Signer, err error) {
		d, err := signerDocument(in)
		if err != nil {
			return out, invalid(err)
		}
		all, err := ss.state.Documents(fsm.KindSigner)
		cmd := fsm.PutDocument{Document: d}
		switch i := slices.IndexFunc(all, func(other fsm.Document) bool { return other.Name == d.Name }); {
		case err != nil:
			return out, err
		case isNew && i >= 0:
			return out, Conflict("%s is a signer already; `pier signer set` replaces its keys", d.Name)
		case isNew && len(all) >= maxSigners:
			return out, Conflict("there are %d signers already; remove one first", maxSigners)
		case !isNew && i < 0:
			return out, unknownSigner(404, apierr.NameUnknown, d.Name)
		case !isNew:
			cmd.Expected = all[i].Generation
		}
		policies, err := ss.state.Policies()
		if err != nil {
			return out, err
		}
		warnOfSharedKeys(s, d, all)
		out = describeSigner(d, policies)
		s.Request.Object.Target += " " + strings.Join(out.Fingerprints, ",")
		_, err = s.Propose(ctx, cmd)
		return out, err
	}
}

func (ss signers) remove(ctx context.Context, s *access.Session, in client.NameRequest) (client.None, error) {
	all, err := ss.list(ctx)
	switch i := slices.IndexFunc(all, func(signer client.Signer) bool { return signer.Name == in.Name }); {
	case err != nil:
		return client.None{}, err
	case i < 0:
		return client.None{}, unknownSigner(404, apierr.NameUnknown, in.Name)
	case len(all[i].Policies) > 0:
		return client.None{}, Conflict("the policy of %s names the signer %s; change the policy first",
			strings.Join(all[i].Policies, ", "), in.Name)
	}
	return removeDocument(fsm.KindSigner)(ctx, s, in)
}

// resolveImage returns the digest of the manifest that a request names.
func resolveImage(state *fsm.State, s *access.Session, in client.ImageRequest) (digest.Digest, error) {
	repo := fsm.Repo(in.Repository)
	if in.Digest == "" {
		return state.ResolveTag(repo, fsm.Tag(in.Tag))
	}
	d, err := WholeDigest(state, repo, in.Digest, s.MayPush(repo))
	if err == nil {
		_, err = state.StatManifest(repo, d)
	}
	return d, err
}

func (ss signers) verify(ctx context.Context, s *access.Session, in client.ImageRequest) (client.Verification, error) {
	d, err := resolveImage(ss.state, s, in)
	if err != nil {
		return client.Verification{}, err
	}
	rule, err := ss.state.SignerRule(fsm.Repo(in.Repository))
	if err != nil {
		return client.Verification{}, err
	}
	return ss.verification(ctx, fsm.Repo(in.Repository), d, rule)
}

func (ss signers) verification(
	ctx context.Context, repo fsm.Repo, d digest.Digest, rule fsm.SignerRule,
) (client.Verification, error) {
	v, err := ss.signatures.Verify(ctx, repo, d)
	return client.Verification{
		Digest: d.String(), Signers: append([]string{}, v.Signers...), UnknownKey: v.UnknownKey,
		Missing: v.Missing(rule), Policy: rule.Pattern,
	}, err
}

// checkPolicy refuses a change of a policy that names an unknown signer, or that protects tags without any signer.
func (ss signers) checkPolicy(cmd fsm.PutPolicy) error {
	for _, name := range cmd.Policy.Signers {
		if _, found, err := ss.state.Document(fsm.KindSigner, name); err != nil {
			return err
		} else if !found {
			return unknownSigner(400, apierr.Invalid, name)
		}
	}
	if len(cmd.Policy.SignedTags) == 0 {
		return nil
	}
	change, err := ss.state.TryPolicy(cmd)
	if err != nil {
		return err
	}
	_, rules, err := ss.state.PoliciesWith(change.Now, change.Now.Pattern)
	if err == nil && len(rules.Signers) == 0 {
		return invalid(errors.New("signed-tags needs the rule signers, in this policy or in one with a shorter pattern"))
	}
	return err
}

// forecast adds a tag to out if a rule refuses pulls of it. A signature that can't be read now counts as missing.
func (ss signers) forecast(
	ctx context.Context, repo fsm.Repo, t fsm.TagInfo, rule fsm.SignerRule, out *client.PolicyEffect,
) {
	if _, attaches := fsm.SubjectOfTag(t.Tag); attaches || len(rule.Signers) == 0 {
		return
	}
	v, _ := ss.verification(ctx, repo, t.Digest, rule)
	if out.Checked++; len(v.Missing) == 0 {
		return
	}
	if out.Blocks++; len(out.Unsigned) < shownResults {
		out.Unsigned = append(out.Unsigned, client.UnsignedTag{Repository: string(repo), Tag: string(t.Tag), Verification: v})
	}
}

// check finds the policies that name a missing signer, and those that have no effect because everyone may push.
func (ss signers) check(control *access.Control) (out []client.Finding) {
	now, err := control.Snapshot()
	open := err == nil && !now.Permissions.On()
	policies, _ := ss.state.Policies() // if the state can't be read, other checks say so
	for _, p := range policies {
		if len(p.Signers) == 0 {
			continue
		}
		f := client.Fine("signers "+p.Pattern, "all signers of the policy exist")
		if open {
			f = client.Warning(f.Check, "the policy of "+p.Pattern+" refuses no unsigned image, since everyone may push",
				"turn access control on with `pier access enable`")
		}
		for _, name := range p.Signers {
			if _, found, err := ss.state.Document(fsm.KindSigner, name); err == nil && !found {
				f = client.Problem(f.Check,
					"the policy of "+p.Pattern+" refuses all pulls, since its signer "+name+" doesn't exist",
					"add the signer with `pier signer add`, or change the policy")
			}
		}
		out = append(out, f)
	}
	return out
}

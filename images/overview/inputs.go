package overview

import (
	"fmt"
	"hash/maphash"
	"slices"

	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
)

// overviewBasis identifies everything that the counts of a repository depend on.
type overviewBasis struct {
	content fsm.ContentVersion
	signing uint64 // a checksum of all signers and signature policies
	rules   uint64 // see fsm.State.ScanRulesVersion
	inUse   uint64 // a checksum of the repository's tags and digests that are reported as in use
	pulled  int64  // the time of the repository's last recorded pull, in Unix milliseconds
}

// overviewInputs holds the state that affects the counts, but lies outside the repositories. It is immutable.
type overviewInputs struct {
	index   uint64 // the log index before they were read
	signing uint64
	rules   uint64
	inUse   map[oci.Repo]uint64
	lists   []images.InUseList
}

// basisOf returns fsm.ErrNameUnknown if the repository doesn't exist.
func (o *Overview) basisOf(name oci.Repo, inputs *overviewInputs) (overviewBasis, error) {
	content, err := o.state.ContentVersion(name)
	if err != nil {
		return overviewBasis{}, err
	}

	info, err := o.state.RepoInfo(name)
	return overviewBasis{
		content: content,
		signing: inputs.signing,
		rules:   inputs.rules,
		inUse:   inputs.inUse[name],
		pulled:  info.Pulled.UnixMilli(),
	}, err
}

// currentInputs returns the inputs, which it reads again only if the state has changed.
func (o *Overview) currentInputs() (*overviewInputs, error) {
	index := o.state.AppliedIndex()
	cached := o.inputs.Load()
	if cached != nil && cached.index == index {
		return cached, nil
	}

	signing, err := o.signingChecksum()
	if err != nil {
		return nil, err
	}

	lists, err := images.InUseLists(o.state)
	if err != nil {
		return nil, err
	}

	rules, err := o.state.ScanRulesVersion()
	if err != nil {
		return nil, err
	}

	inputs := &overviewInputs{index: index, rules: rules, signing: signing, lists: lists}
	isUnchanged := func(a, b images.InUseList) bool { return a.Generation == b.Generation }
	if cached != nil && slices.EqualFunc(cached.lists, lists, isUnchanged) {
		inputs.inUse = cached.inUse
	} else {
		inputs.inUse = o.inUseChecksums(lists)
	}

	o.inputs.Store(inputs)
	return inputs, nil
}

// inUseChecksums ignores the order of the images, so a cluster that reports the same ones again invalidates nothing.
func (o *Overview) inUseChecksums(lists []images.InUseList) map[oci.Repo]uint64 {
	sums := make(map[oci.Repo]uint64)
	for _, list := range lists {
		for _, ref := range list.References() {
			sums[ref.Repo] += maphash.Comparable(o.seed, ref)
		}
	}
	return sums
}

func (o *Overview) signingChecksum() (uint64, error) {
	signers, err := o.state.Documents(fsm.KindSigner)
	if err != nil {
		return 0, err
	}

	policies, err := o.state.Policies()
	if err != nil {
		return 0, err
	}

	text := fmt.Appendln(nil, o.state.Level()) // The level decides how the policies combine.
	for _, signer := range signers {
		text = fmt.Appendln(text, signer.Name, signer.Generation)
	}
	for _, policy := range policies {
		if len(policy.Signers) > 0 {
			text = fmt.Appendln(text, policy.Key(), policy.Signers, policy.Except)
		}
	}
	return maphash.Bytes(o.seed, text), nil
}

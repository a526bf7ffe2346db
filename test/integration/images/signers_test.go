package images_test

import (
	"context"
	"slices"
	"testing"

	"pier/fsm"
	"pier/images"
	"pier/test/kit/cosign"
)

func TestInvalidOrConflictingSignerChangesAreRefused(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		signers := r.all.Signers
		key := []string{cosign.NewKey().Public()}

		for name, keys := range map[string][]string{"Capital": key, "none": nil, "many": slices.Repeat(key, 11)} {
			_, err := images.ParseSigner(name, keys)
			r.expectRefusal(err, images.Invalid)
		}

		signer, err := images.ParseSigner("release", key)
		r.Must(signer, err)
		policy := fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", Signers: []string{"release"}}}

		_, err = signers.Replace(ctx, r.caller, signer)
		r.expectRefusal(err, images.NotFound)
		_, err = r.all.PlanPolicy(fsm.EditPolicy{Put: policy})
		r.expectRefusal(err, images.Invalid)

		r.Must(signers.Add(ctx, r.caller, "", signer))
		_, err = signers.Add(ctx, r.caller, "", signer)
		r.expectRefusal(err, images.Conflict)

		signer.Name = "twin"
		twin, err := signers.Add(ctx, r.caller, "", signer)
		r.Must(twin, err)
		r.expectEqual(twin.SharesKeyWith, "[release]")

		r.Propose(policy)
		r.expectRefusal(signers.Remove(ctx, r.caller, "release"), images.Conflict)
		r.Must(nil, signers.Remove(ctx, r.caller, "twin"))
	})
}

func TestForecastCountsDeletedAndBlockedTags(t *testing.T) {
	withRegistry(t, func(ctx context.Context, r registry) {
		r.push("2.0")
		r.push("1.0")

		policy := fsm.Policy{Pattern: "**", KeepLast: 1, Signers: []string{"release"}}
		forecast, err := r.all.Forecast(ctx, r.viewer, previewOf(policy, true))
		r.Must(forecast, err)

		r.expectEqual(len(forecast.Decisions), 2)
		r.expectEqual(forecast.Deletes, 1)
		r.expectEqual(forecast.Blocks, 2)
		r.expectEqual(forecast.Inversions, []images.Inversion{{Repo: "app", Deleted: "2.0", Kept: "1.0"}})
	})
}

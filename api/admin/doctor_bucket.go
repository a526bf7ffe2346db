package admin

import (
	"context"

	"pier/api/client"
	"pier/internal/model"
	"pier/internal/shell"
)

const (
	bucketRunbook = "follow docs/runbooks/bucket.md"
	ruleRemedy    = "remove the rule, or limit it to another prefix"
)

// checkNode reports whether this node can use the bucket.
func (b Buckets) checkNode(ctx context.Context, fresh bool) []client.Finding {
	if b.bucket.Mode() == model.NoBucket {
		return nil
	}

	if fault := b.ownReport(ctx, fresh).Fault; fault != "" {
		message := client.Textf("this node can't use the bucket: %s", fault)
		return []client.Finding{client.Problem(client.BucketCheck, message, bucketRunbook)}
	}

	if findings := checkAnnouncedExpiry(b.bucket.Expiry()); len(findings) > 0 {
		return findings
	}

	return []client.Finding{
		client.Fine(client.BucketCheck, "this node has no fault with the bucket; "+
			"only `pier storage scrub --now` looks at the objects"),
	}
}

// checkAnnouncedExpiry warns about a result of s3.Folder.Expiry, unless it is empty.
func checkAnnouncedExpiry(expiry string) []client.Finding {
	if expiry == "" {
		return nil
	}
	message := client.Textf("images can get lost: %s", expiry)
	return []client.Finding{client.Warning(client.BucketCheck, message, ruleRemedy)}
}

// check examines the bucket's records.
func (b Buckets) check() []client.Finding {
	described, _ := b.Describe() // If the state can't be read, other checks report it.
	if described.Mode == "" {
		return nil
	}

	findings := b.checkUpstreams()
	add := func(applies bool, finding client.Finding) {
		if applies {
			findings = append(findings, finding)
		}
	}

	add(described.Mode == string(model.BucketPaused), client.Problem(client.BucketCheck,
		client.Textf("the bucket is paused, so new layers stay on the disks: %s", described.Reason), bucketRunbook))
	add(described.Suspect.Count > 0, client.Problem(client.BucketCheck,
		client.Textf("objects in the bucket are missing or damaged: %v", described.Suspect.Count), bucketRunbook))
	add(described.SnapshotLacks > 0, client.Problem(client.BucketCheck,
		client.Textf("layers or manifests are missing from the newest snapshot: %v", described.SnapshotLacks), bucketRunbook))

	return findings
}

// checkHazards examines the bucket's settings at the provider.
func (b Buckets) checkHazards(ctx context.Context) []client.Finding {
	if b.bucket.Mode() == model.NoBucket {
		return nil
	}

	isVersioned, hasRules := b.bucket.Hazards(ctx)

	var findings []client.Finding
	if isVersioned {
		findings = append(findings, client.Warning(client.BucketCheck,
			"the bucket has versioning, so deleted and purged layers stay in it",
			"add a lifecycle rule that expires old versions"))
	}
	if hasRules {
		findings = append(findings, client.Warning(client.BucketCheck,
			"a lifecycle rule of the bucket can expire or archive Pier's objects", ruleRemedy))
	}

	return findings
}

// checkUpstreams names the caches that used to be bounded only by the disks.
func (b Buckets) checkUpstreams() []client.Finding {
	var findings []client.Finding
	for _, upstream := range b.mirror.Upstreams() {
		if upstream.Limit == 0 && !upstream.Offline {
			findings = append(findings, client.Warning(client.BucketCheck,
				client.Textf("the cache of the upstream %s can grow without limit in the bucket", upstream.Name),
				client.Textf("run `pier upstream set %s --limit SIZE`", shell.Quote(string(upstream.Name)))))
		}
	}
	return findings
}

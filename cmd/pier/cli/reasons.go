package cli

import (
	"strings"

	"pier/api/client"
)

// DescribeReason says what keeps a blob or a manifest, or when garbage collection will remove it.
func DescribeReason(r client.Reason) string {
	var text strings.Builder
	for _, d := range r.Path {
		text.WriteString("part of " + ShortDigest(d) + ", ")
	}

	if len(r.Tags) > 0 {
		text.WriteString("tagged " + strings.Join(r.Tags, ", "))
	} else {
		text.WriteString("without a tag")
	}

	if outlook := DescribeOutlook(r); outlook != "" {
		text.WriteString("; " + outlook)
	}
	return text.String()
}

// DescribeOutlook is the part of DescribeReason that follows the tags. It is empty if there is nothing to add to them.
func DescribeOutlook(r client.Reason) string {
	switch {
	case len(r.InUse) > 0:
		return "kept: " + InUseIn(r.InUse)
	case len(r.Tags) > 0:
		return ""
	case r.Pinned:
		return "pinned by an import, and kept until it is deleted"
	case r.Cached:
		return "kept by the pull-through cache"
	case r.Unknown != "":
		return "kept because a platform may borrow from it (" + r.Unknown + ")"
	case r.VouchesFor != "":
		return "kept because the platform " + ShortDigest(r.VouchesFor) + " borrows from it"
	case r.Until.IsZero() && r.KeptByRule:
		return "kept by the keep-untagged rule"
	case r.Until.IsZero():
		return ""
	default:
		return "will be removed on " + FormatDay(r.Until)
	}
}

package fsm

// UnusedSpace is the size of the blobs that neither a tag nor a pin keeps, in bytes. It includes the images in use and
// the builds that releases need, which the state doesn't know, so a garbage collection may free less.
type UnusedSpace struct {
	// Reclaimable is what a forced sweep removes.
	Reclaimable int64
	// Untagged is what the keep-untagged rule keeps, and what only a sweep with the Untagged option removes.
	Untagged int64
}

// SumUnused adds up a forecast. If withShared is set, the blobs that remain in other repositories count too. Quotas
// charge for those blobs, and leaving them out would reveal that other repositories have them.
func SumUnused(amounts []Reclaimable, withShared bool) UnusedSpace {
	var sum UnusedSpace

	for _, amount := range amounts {
		size := amount.Bytes
		if withShared {
			size += amount.Shared
		}

		if amount.Untagged {
			sum.Untagged += size
		} else {
			sum.Reclaimable += size
		}
	}
	return sum
}

// IsFillingUp reports whether a disk or a quota is at least 80% full, so that the doctor looks for the cause.
func IsFillingUp(used, limit int64) bool { return limit > 0 && used >= limit-limit/5 }

// IsLargeShare reports whether untagged images hold at least a fifth of the used space of a disk or a quota. The doctor
// then suggests removing them.
func IsLargeShare(untagged, used int64) bool { return untagged > 0 && untagged >= used/5 }

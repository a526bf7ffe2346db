package api

import (
	"pier/fsm"
	"pier/images"
)

// inUseCollector summarizes the lists in which clients report the images that they are running. It exports only totals,
// because each list is named after a robot account and the metrics may be public.
func inUseCollector(state *fsm.State) collectorFunc {
	return func(out metricWriter) {
		lists, err := images.InUseLists(state)
		if err != nil || len(lists) == 0 {
			return
		}

		references := 0
		oldest := lists[0].Reported.Unix()
		for _, list := range lists {
			references += list.Len()
			oldest = min(oldest, list.Reported.Unix())
		}

		out.gauge("pier_in_use_lists", float64(len(lists)), "Lists in which clients report the images that they use.")
		out.gauge("pier_in_use_images", float64(references), "Tags and digests that clients have reported as in use.")
		out.gauge("pier_in_use_oldest_report_timestamp_seconds", float64(oldest),
			"Time at which the least recently updated list of images in use was reported.")
	}
}

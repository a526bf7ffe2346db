//go:build e2e

package browser

import (
	"time"

	"pier/api/client"
	"pier/api/ui/html"
)

// zonedCluster returns the Cluster page for three racks and a cache node. One node has just got a larger disk.
func zonedCluster() html.Cluster {
	status := client.Status{
		TakesPushes:     true,
		CanFail:         2,
		LayersCanFail:   2,
		Replicas:        3,
		Room:            820 << 30,
		Copying:         &client.Copying{Missing: 1238, MissingBytes: 41 << 30, Surplus: 1238, Percent: 96},
		UnderReplicated: true,
		Settings:        &client.Replication{Replicas: 3},
		Nodes:           healthyNodes("willow", "alder", "birch", "cedar", "elm", "fir", "oak"),
	}
	for _, zone := range []string{"office", "rack-1", "rack-2", "rack-3"} {
		status.Zones = append(status.Zones, client.ZoneStatus{Name: zone, PushesSurvive: true, PullsSurvive: true})
	}

	nodes := status.Nodes
	for i := range nodes {
		nodes[i].Zone = status.Zones[(i+1)/2].Name
		nodes[i].Capacity = 950 << 30
		nodes[i].Blobs = int64(5200 + 17*i)
	}

	nodes[0].Capacity = 0
	nodes[0].NeverVotes = true
	nodes[0].CacheBytes = 87 << 30
	nodes[1].Role = "leader"
	nodes[4].BlobsMissing = 1238
	nodes[4].Capacity = 2 << 40

	return html.Cluster{Status: status, Self: "cedar", MayChange: true, MayCheck: true, Checked: true, Passed: 84}
}

// clusterWithBucket returns the Cluster page for three nodes whose small disks cache the blobs of an S3 bucket.
func clusterWithBucket() html.Cluster {
	nodes := healthyNodes("alder", "birch", "cedar")
	nodes[0].Role = "leader"
	for i := range nodes {
		nodes[i].CacheBytes = int64(140+i) << 30
	}

	status := client.Status{Healthy: true, TakesPushes: true, CanFail: 1, LayersCanFail: 2, Replicas: 3, Nodes: nodes}
	bucket := client.Bucket{
		BucketLocation: client.BucketLocation{URL: "s3://images/pier"},
		Mode:           "active",
		Stored:         client.ObjectTotal{Count: 41_000, Bytes: 1946 << 30},
		Waiting:        client.ObjectTotal{Count: 9, Bytes: 310 << 20},
		Retired:        client.ObjectTotal{Count: 260, Bytes: 12 << 30},
		Snapshot:       time.Now().Add(-2 * time.Minute),
	}
	return html.Cluster{Status: status, Bucket: bucket, Self: "cedar", MayCheck: true, Checked: true, Passed: 48}
}

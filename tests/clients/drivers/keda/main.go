// Fetches a group's committed offsets and the log end offsets with the same calls as KEDA's two scalers.
//
//    keda sarama|kafka-go BOOTSTRAP GROUP TOPIC [SARAMA_VERSION]
//
// If TOPIC is empty, the group's topics are used. Prints both offsets by topic and partition as JSON.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
)

type standing map[string]map[int][2]int64

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil && !errors.Is(err, sarama.ErrNoError) {
		log.Fatal(err)
	}
}

// bySarama makes the calls of the `kafka` trigger.
func bySarama(bootstrap, group, topic, version string) standing {
	config := sarama.NewConfig()
	config.Version = must(sarama.ParseKafkaVersion(version))
	client := must(sarama.NewClient([]string{bootstrap}, config))
	admin := must(sarama.NewClusterAdminFromClient(client))
	names := []string{topic}
	if topic == "" {
		all := must(admin.ListConsumerGroupOffsets(group, nil))
		check(all.Err)
		names = nil
		for name := range all.Blocks {
			names = append(names, name)
		}
	}
	wanted, byLeader := map[string][]int32{}, map[*sarama.Broker]*sarama.OffsetRequest{}
	for _, described := range must(admin.DescribeTopics(names)) {
		check(described.Err)
		for _, partition := range described.Partitions {
			wanted[described.Name] = append(wanted[described.Name], partition.ID)
			leader := must(client.Leader(described.Name, partition.ID))
			if byLeader[leader] == nil {
				byLeader[leader] = &sarama.OffsetRequest{Version: 1}
			}
			byLeader[leader].AddBlock(described.Name, partition.ID, sarama.OffsetNewest, 1)
		}
	}
	committed, found := must(admin.ListConsumerGroupOffsets(group, wanted)), standing{}
	check(committed.Err)
	for leader, request := range byLeader {
		for name, ends := range must(leader.GetAvailableOffsets(request)).Blocks {
			for partition, end := range ends {
				at := committed.GetBlock(name, partition)
				check(end.Err)
				check(at.Err)
				found.put(name, int(partition), at.Offset, end.Offset)
			}
		}
	}
	return found
}

// byKafkaGo makes the calls of the `apache-kafka` trigger.
func byKafkaGo(bootstrap, group, topic string) standing {
	ctx, client := context.Background(), &kafka.Client{Addr: kafka.TCP(bootstrap), Transport: &kafka.Transport{}}
	metadata := must(client.Metadata(ctx, &kafka.MetadataRequest{}))
	if topic == "" {
		described := must(client.DescribeGroups(ctx, &kafka.DescribeGroupsRequest{GroupIDs: []string{group}}))
		if len(described.Groups[0].Members) == 0 {
			log.Fatal("the group has no members")
		}
	}
	wanted, limits := map[string][]int{}, map[string][]kafka.OffsetRequest{}
	for _, known := range metadata.Topics {
		for _, partition := range known.Partitions {
			if topic == "" || topic == known.Name {
				wanted[known.Name] = append(wanted[known.Name], partition.ID)
				limits[known.Name] = append(limits[known.Name], kafka.FirstOffsetOf(partition.ID), kafka.LastOffsetOf(partition.ID))
			}
		}
	}
	committed := must(client.OffsetFetch(ctx, &kafka.OffsetFetchRequest{GroupID: group, Topics: wanted}))
	check(committed.Error)
	found := standing{}
	for name, ends := range must(client.ListOffsets(ctx, &kafka.ListOffsetsRequest{Topics: limits})).Topics {
		for _, end := range ends {
			// kafka-go does not look up the leaders of internal topics, and the scaler ignores the error.
			if name != "__consumer_offsets" {
				check(end.Error)
			}
			for _, at := range committed.Topics[name] {
				if at.Partition == end.Partition {
					check(at.Error)
					found.put(name, at.Partition, at.CommittedOffset, end.LastOffset)
				}
			}
		}
	}
	return found
}

func (s standing) put(topic string, partition int, committed, end int64) {
	if s[topic] == nil {
		s[topic] = map[int][2]int64{}
	}
	s[topic][partition] = [2]int64{committed, end}
}

func main() {
	bootstrap, group, topic := os.Args[2], os.Args[3], os.Args[4]
	if os.Args[1] == "sarama" {
		check(json.NewEncoder(os.Stdout).Encode(bySarama(bootstrap, group, topic, os.Args[5])))
	} else {
		check(json.NewEncoder(os.Stdout).Encode(byKafkaGo(bootstrap, group, topic)))
	}
}

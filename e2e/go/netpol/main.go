// Command netpol enforces NetworkPolicies on one host with the engine of kube-network-policies. That
// project's own command fills its queue with nftables statements that some kernels lack, so this one
// only reads the queue that the host's init script fills.
package main

import (
	"context"
	"flag"
	"log"
	"time"

	"github.com/florianl/go-nfqueue/v2"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/kube-network-policies/pkg/api"
	"sigs.k8s.io/kube-network-policies/pkg/network"
	"sigs.k8s.io/kube-network-policies/pkg/networkpolicy"
	"sigs.k8s.io/kube-network-policies/pkg/podinfo"
)

func main() {
	kubeconfig := flag.String("kubeconfig", "", "the kubeconfig file")
	queue := flag.Int("queue", 100, "the netfilter queue that receives new connections")
	flag.Parse()
	log.Fatal(run(context.Background(), *kubeconfig, *queue))
}

func run(ctx context.Context, kubeconfig string, queue int) error {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return err
	}
	config.ContentType = "application/vnd.kubernetes.protobuf"
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	factory := informers.NewSharedInformerFactory(client, 0)
	pods, namespaces := factory.Core().V1().Pods(), factory.Core().V1().Namespaces()
	resolver, err := podinfo.NewInformerResolver(pods.Informer())
	if err != nil {
		return err
	}
	provider, err := podinfo.NewInformerProvider(pods, namespaces, nil, nil, []podinfo.IPResolver{resolver})
	if err != nil {
		return err
	}
	// The node's name only selects the pods for that project's own rules.
	policies := networkpolicy.NewStandardNetworkPolicy("none", namespaces, pods, factory.Networking().V1().NetworkPolicies())
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	return enforce(ctx, networkpolicy.NewPolicyEngine(provider, []api.PolicyEvaluator{policies}), queue)
}

// enforce accepts the queued packets that the engine allows, and drops the others.
func enforce(ctx context.Context, engine *networkpolicy.PolicyEngine, number int) error {
	queue, err := nfqueue.Open(&nfqueue.Config{
		NfQueue:      uint16(number),
		Flags:        nfqueue.NfQaCfgFlagGSO,
		Copymode:     nfqueue.NfQnlCopyPacket,
		MaxPacketLen: 128, // The headers suffice.
		MaxQueueLen:  1024,
		WriteTimeout: 100 * time.Millisecond,
	})
	if err != nil {
		return err
	}
	defer queue.Close()
	allows := func(payload []byte) (bool, error) {
		packet, err := network.ParsePacket(payload)
		if err != nil {
			return false, err
		}
		return engine.EvaluatePacket(ctx, &packet)
	}
	decide := func(queued nfqueue.Attribute) int {
		verdict := nfqueue.NfDrop
		if allowed, err := allows(*queued.Payload); err != nil {
			log.Print(err)
		} else if allowed {
			verdict = nfqueue.NfAccept
		}
		if err := queue.SetVerdict(*queued.PacketID, verdict); err != nil {
			log.Print(err)
		}
		return 0
	}
	// An overflow of the socket's buffer must not stop the reading.
	keepReading := func(err error) int {
		log.Print(err)
		return 0
	}
	if err := queue.RegisterWithErrorFunc(ctx, decide, keepReading); err != nil {
		return err
	}
	<-ctx.Done()
	return ctx.Err()
}

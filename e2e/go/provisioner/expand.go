package main

import (
	"context"
	"fmt"
	"os"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
)

const (
	// expandRetry is the interval at which the informer delivers every PVC again.
	expandRetry = 5 * time.Second
	// expandTimeout bounds one attempt, including its API requests.
	expandTimeout = time.Minute
)

// startExpanding expands this host's volumes whenever their PVC requests more than it has.
func (p *imageProvisioner) startExpanding(ctx context.Context, client kubernetes.Interface) error {
	handle := func(object any) {
		pvc := object.(*v1.PersistentVolumeClaim)
		if err := p.expand(ctx, client, pvc); err != nil {
			klog.Errorf("expand PVC %s/%s: %v", pvc.Namespace, pvc.Name, err)
		}
	}
	factory := informers.NewSharedInformerFactory(client, expandRetry)
	_, err := factory.Core().V1().PersistentVolumeClaims().Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    handle,
		UpdateFunc: func(_, object any) { handle(object) },
	})
	factory.Start(ctx.Done())
	return err
}

// expand grows a mounted XFS volume, and then reports its capacity. It is safe to repeat. ext4 is
// not expanded, because that needs CAP_SYS_RESOURCE, which some test machines lack.
func (p *imageProvisioner) expand(ctx context.Context, client kubernetes.Interface, pvc *v1.PersistentVolumeClaim) error {
	volume, size := pvc.Spec.VolumeName, pvc.Spec.Resources.Requests.Storage()
	if pvc.Status.Phase != v1.ClaimBound || size.Cmp(*pvc.Status.Capacity.Storage()) <= 0 {
		return nil
	}
	image, err := os.Stat(p.image(volume))
	if os.IsNotExist(err) {
		// The volume is on another host.
		return nil
	} else if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, expandTimeout)
	defer cancel()
	// A request can be lowered again, and truncating to it would destroy the file system.
	if err := os.Truncate(p.image(volume), max(size.Value(), image.Size())); err != nil {
		return err
	}
	target := p.mountPoint(volume)
	if err := run(ctx, "losetup", "--set-capacity", deviceOf(target)); err != nil {
		return err
	}
	if err := run(ctx, "xfs_growfs", "-d", target); err != nil {
		return err
	}
	capacity := func(section string) []byte {
		return fmt.Appendf(nil, `{%q:{"capacity":{"storage":%q}}}`, section, size.String())
	}
	core, options := client.CoreV1(), metav1.PatchOptions{}
	if _, err := core.PersistentVolumes().Patch(ctx, volume, types.MergePatchType, capacity("spec"), options); err != nil {
		return err
	}
	_, err = core.PersistentVolumeClaims(pvc.Namespace).Patch(ctx, pvc.Name, types.MergePatchType, capacity("status"), options, "status")
	return err
}

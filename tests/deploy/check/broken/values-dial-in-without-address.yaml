# error: dialIn.service.type LoadBalancer requires dialIn.advertisedAddress
tls: {secretName: abide-tls}
dialIn: {enabled: true, service: {type: LoadBalancer}}

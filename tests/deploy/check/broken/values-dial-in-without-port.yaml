# error: advertisedAddress
tls: {secretName: abide-tls}
dialIn: {enabled: true, advertisedAddress: tunnel.example.org}

# error: dialIn.enabled requires tls.certManager.issuer or tls.secretName
dialIn: {enabled: true}

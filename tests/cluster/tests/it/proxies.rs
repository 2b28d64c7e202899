//! Services and clients behind nginx and HAProxy.

apiVersion: 1
providers:
  - name: abide
    folder: Abide
    type: file
    options:
      path: /etc/abide/dashboards

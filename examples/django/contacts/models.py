from django.db import models


class Contact(models.Model):
    email = models.EmailField(unique=True)
    name = models.CharField(max_length=100)
    unreachable_since = models.DateTimeField(null=True, editable=False)
